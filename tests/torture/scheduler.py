"""Runs the faults and the platform on the main thread, and everything that blocks on other threads."""

import random
import threading
import time
from collections.abc import Callable, Mapping

from cluster import TICK_S, Cluster, Task
from history import Failure, now


class Deck:
    """Draws names like cards, each as often as its weight, so that even a short run meets most of them."""

    def __init__(self, weights: Mapping[str, int], chance: random.Random) -> None:
        self.full = [name for name, weight in weights.items() for _ in range(weight)]
        self.chance = chance
        self.cards: list[str] = []

    def draw(self) -> str:
        if not self.cards:
            self.cards = self.chance.sample(self.full, len(self.full))
        return self.cards.pop()


class Scheduler:
    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        # The time at which each task continues.
        self.tasks: dict[Task, float] = {}
        self.errors: list[Exception] = []

    def start(self, task: Task, after_s: float = 0) -> None:
        self.tasks[task] = now() + after_s

    def spawn(self, function: Callable[[], None]) -> threading.Thread:
        """Runs a function on another thread. The main thread raises its error."""

        def run() -> None:
            try:
                function()
            except Exception as error:
                self.errors.append(error)

        thread = threading.Thread(target=run, daemon=True)
        thread.start()
        return thread

    def tick(self) -> None:
        time.sleep(TICK_S)
        if self.errors:
            raise self.errors[0]
        for task, due in list(self.tasks.items()):
            if now() >= due:
                wait_s = next(task, None)
                if wait_s is None:
                    del self.tasks[task]
                else:
                    self.tasks[task] = now() + wait_s
        self.cluster.supervise()

    def sleep(self, seconds: float) -> None:
        end = now() + seconds
        while now() < end:
            self.tick()

    def wait_for(self, problem: Callable[[], str | None], within_s: float, interval_s: float = 1) -> None:
        """Waits until the function no longer returns a problem."""
        deadline = now() + within_s
        while found := problem():
            if now() > deadline:
                raise Failure(f"after {within_s:.0f} s, {found}")
            self.sleep(interval_s)

    def complete(self, what: str, tasks: list[Task], within_s: float) -> None:
        for task in tasks:
            self.start(task)
        self.wait_for(lambda: f"{what} has not ended" if self.tasks else None, within_s, TICK_S)

    def join(self, threads: list[threading.Thread]) -> None:
        """Waits for threads whose every step has a timeout of its own."""
        while any(thread.is_alive() for thread in threads):
            self.tick()
        self.tick()
