"""The storms under a heavy load: busy queues, large values and surges, on nodes with little memory.

Each cluster first has the disks of a majority nearly full, without another fault. Only then can the test
require that the queues refuse new jobs and still deliver their old ones.
"""

import random
import threading
from collections.abc import Iterator, Mapping
from contextlib import closing, contextmanager
from functools import partial

import storms
from answers import is_out_of_space
from cluster import Task
from faults import nearly_full_majority
from history import LINEARIZABLE, Failure, Key, now, say
from residents import Consumer, Crew, Producer, Queue, Resident, SmallWriter, Uploader, Writer
from scene import Scene
from strain import METRICS, Strain
from trial import ANSWERED_WITHIN_S, HEALS_WITHIN_S, Trial
from workloads import Keys

# These replace the default weights. Several sites and the copies of keyspaces would cost too much CPU time.
WEIGHTS = {
    "three_nodes": 2,
    "three_sites": 0,
    "backups": 0,
    "mirrors": 0,
    "repositories": 0,
    "majority_outage": 3,
    "nearly_full_disk": 3,
    "nearly_full_majority": 3,
}
# The smallest target that a node accepts.
MEMORY = "128MiB"
# Shorter than in the default scenario, since the last episode reads every key again.
CLUSTER_S = 300
WRITERS = ["redis"] * 5 + ["http"] * 2 + ["sdk"]
SMALL_WRITERS = 80
SURGE_CLIENTS = 32
SURGE_AFTER_S = (3, 25)
# The queues have a backlog, and the nodes have tables, before the disks fill.
CALM_S = 10
# A busy machine needs longer for that backlog.
BACKLOG_S_MAX = 120
# More jobs than a queue's consumers take while the disks fill and the nodes notice it.
BACKLOG_MIN = 60
# The time that the nodes may take to notice nearly full disks.
DETECTION_S = 5
SHORTAGE_S_MAX = 60
# A voter may accept a push from its reserve, if the proposal cannot be decided otherwise.
OUT_OF_SPACE_SHARE_MIN = 0.9
BUSY_CREW = Crew(["redis"] * 20, ["redis"] * 48 + ["sdk"] * 2, job_s=0.15)
LEAVING_CREW = Crew(["redis"], ["redis"] * 3 + ["sdk"], job_s=0.15, has_leavers=True)
# These two have a backlog, which outlasts a fault that stops the producer. That of the second keeps growing.
SLOW_CREW = Crew(["redis"], ["redis"] * 2, job_s=1)
OUTPACED_CREW = Crew(
    ["redis"],
    ["redis"] * 2,
    job_s=0.5,
    padding_bytes=[100, 100, 2000],
    backlog_max=600,
    first_backlog=BACKLOG_MIN,
)
# Several of a kind, so that their proposers differ.
CREWS = [BUSY_CREW, LEAVING_CREW] + [SLOW_CREW] * 2 + [OUTPACED_CREW] * 4


def create_residents(trial: Trial, keys: Keys) -> list[Resident]:
    clients = trial.clients
    residents: list[Resident] = [Writer(clients, keys, trial.fork(), interface) for interface in WRITERS]
    for crew in CREWS:
        key = keys.create("jobs", LINEARIZABLE, "queue", "list")
        key.has_leavers = crew.has_leavers
        home = trial.chance.choice([None, clients.choose_host("redis", trial.chance)])
        queue = Queue(key, crew, home)
        residents += [Producer(clients, keys, trial.fork(), one, queue) for one in crew.producers]
        residents += [Consumer(clients, keys, trial.fork(), one, queue) for one in crew.consumers]
    return residents


def work(trial: Trial, resident: Resident, stopping: threading.Event) -> None:
    with closing(resident):
        while not stopping.wait(resident.next_pause_s()):
            if now() < trial.rest_from:
                resident.step()


def upload(uploader: Uploader, after_s: float, stopping: threading.Event) -> None:
    with closing(uploader):
        if not stopping.wait(after_s):
            uploader.step()


@contextmanager
def heavy_load(trial: Trial, strain: Strain, keys: Keys, is_storm: bool = True) -> Iterator[None]:
    """The caller lets the cluster heal before the end, which waits for the answers of all clients."""
    started = now()
    stopping = threading.Event()
    tasks = [partial(work, trial, resident, stopping) for resident in create_residents(trial, keys)]
    # On a busy machine, this further load would keep the queues from reaching the backlog of a shortage.
    if is_storm:
        writers = [SmallWriter(trial.clients, keys, trial.fork(), "redis") for _ in range(SMALL_WRITERS)]
        tasks += [partial(work, trial, writer, stopping) for writer in writers]
        host = trial.clients.choose_host("http", trial.chance)
        after_s = trial.chance.uniform(*SURGE_AFTER_S)
        uploaders = [Uploader(trial.clients, keys, trial.fork(), host) for _ in range(SURGE_CLIENTS)]
        tasks += [partial(upload, uploader, after_s, stopping) for uploader in uploaders]
    threads = [trial.scheduler.spawn(task) for task in tasks]

    def unanswered() -> str | None:
        waiting = sum(thread.is_alive() for thread in threads)
        return f"the healed cluster has not answered {waiting} clients of the heavy load" if waiting else None

    yield
    stopping.set()
    ended = now()
    trial.scheduler.wait_for(unanswered, ANSWERED_WITHIN_S)
    strain.add_episode(keys.all, started, ended)
    for machine in trial.cluster.machines:
        for name, metric in METRICS.items():
            strain.add_sample(machine, name, machine.metric(metric, absent=0))


def shortage_problem(keys: list[Key], started: float, ended: float) -> str | None:
    """In this time, no majority had disk space. Pushes must fail for that reason, and pops must continue."""
    delivered = 0
    for key in keys:
        operations = [one for one in list(key.operations) if started <= one.started and one.ended <= ended]
        # A busy machine can cause other refusals.
        pushes = [
            one for one in operations if one.action == "add" and (is_out_of_space(one) or not one.is_refused)
        ]
        refused = sum(map(is_out_of_space, pushes))
        pops = [one for one in operations if one.action == "pop" and one.is_ok]
        delivered += sum(len(pop.result) for pop in pops)
        if not refused or refused < OUT_OF_SPACE_SHARE_MIN * len(pushes) or not pops:
            summary = f"{refused} of {len(pushes)} pushes got OOM, and {len(pops)} pops succeeded"
            return f"on nearly full disks, {summary}\n{key.excerpt()}"
    if not delivered:
        return "on nearly full disks, no queue has delivered a job"
    say(f"on nearly full disks, the queues have refused pushes, and delivered {delivered} jobs")
    return None


def await_shortage_results(scene: Scene, keys: Keys) -> Task:
    """Extends the fault until every queue has shown its results. One with large jobs has slow rounds."""
    [event] = [one for one in scene.cluster.events if one.name == scene.name]
    queues = [key for key in keys.all if key.workload == "jobs"]
    while problem := shortage_problem(queues, event.started + DETECTION_S, now()):
        if now() > event.started + SHORTAGE_S_MAX:
            raise Failure(problem)
        yield 1


def backlog_problem(keys: Keys) -> str | None:
    """Some queues' consumers begin only at a backlog, so that they get jobs during a shortage."""
    idle = [key.name for key in keys.all if key.workload == "jobs" and not key.having("pop")]
    return f"{', '.join(idle)} have not reached a backlog of {BACKLOG_MIN} jobs" if idle else None


def run_shortage(trial: Trial, strain: Strain, seed: int) -> None:
    scene = Scene("nearly_full_majority", trial.cluster, random.Random(f"shortage {seed}"))
    with trial.episode() as keys, heavy_load(trial, strain, keys, is_storm=False):
        trial.scheduler.sleep(CALM_S)
        trial.scheduler.wait_for(partial(backlog_problem, keys), BACKLOG_S_MAX)
        fault = nearly_full_majority(scene, await_shortage_results(scene, keys))
        trial.scheduler.complete("the fault", [fault], HEALS_WITHIN_S)
        trial.heal()


def run(trial: Trial, strain: Strain, weights: Mapping[str, int], seed: int, seconds: float) -> None:
    end = now() + seconds
    if weights["nearly_full_majority"]:
        run_shortage(trial, strain, seed)
    storms.run(trial, weights, seed, end - now(), partial(heavy_load, trial, strain))
