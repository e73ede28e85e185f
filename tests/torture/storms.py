"""The default scenario: storms of overlapping faults, which are drawn at random."""

import random
from collections.abc import Callable, Mapping
from contextlib import AbstractContextManager, nullcontext

from cluster import Task
from faults import FAULTS
from history import now
from scene import Scene
from scheduler import Deck
from trial import Trial
from workloads import Keys

# Faults begin during this time, and some last much longer.
STORM_S = 30
FAULT_INTERVAL_S = 4
# No further storm begins with less time than this.
EPISODE_S_MIN = 20
SHORT_TIMERS = {
    "ANSER_CLUSTER_REPLACE_AFTER": "8s",
    "ANSER_CLUSTER_REMOVE_AFTER": "12s",
    "ANSER_TESTING_RETRY_WINDOW": "10s",
}

# Runs further clients, on the keys of an episode.
ExtraLoad = Callable[[Keys], AbstractContextManager[object]]


def draw_storm(deck: Deck, chance: random.Random) -> list[tuple[float, str, float]]:
    """The start, name and seed of each fault."""
    drawn = []
    start_s = chance.expovariate(1 / FAULT_INTERVAL_S)
    while deck.full and start_s < STORM_S:
        drawn.append((start_s, deck.draw(), chance.random()))
        start_s += chance.expovariate(1 / FAULT_INTERVAL_S)
    # Of each group, any one fault stays. Not the first, since it would rarely meet other faults.
    storm = []
    groups = set()
    for start_s, name, seed in chance.sample(drawn, len(drawn)):
        group = FAULTS[name].group
        if not group or group not in groups:
            storm.append((start_s, name, seed))
        groups.add(group)
    return storm


def inject(scene: Scene) -> Task:
    """Lets the fault choose its target only when it begins."""
    yield from FAULTS[scene.name].inject(scene)


def run(
    trial: Trial, weights: Mapping[str, int], seed: int, seconds: float, extra: ExtraLoad = nullcontext
) -> None:
    chance = random.Random(f"faults {seed}")
    deck = Deck({name: weights[name] for name in FAULTS}, chance)
    end = now() + seconds
    while not trial.is_ending:
        with trial.episode() as keys, extra(keys):
            for start_s, name, fault_seed in draw_storm(deck, chance):
                trial.scheduler.start(inject(Scene(name, trial.cluster, random.Random(fault_seed))), start_s)
            trial.scheduler.sleep(STORM_S)
            trial.heal()
            trial.is_ending = now() + EPISODE_S_MIN > end
