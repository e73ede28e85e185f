"""How a fault chooses its machines and its duration, and enters the schedule."""

import random
from collections.abc import Callable
from contextlib import AbstractContextManager
from typing import NamedTuple

from cluster import Cluster, Task
from machine import Machine
from network import Host, Impairment

OUTAGE_S = (2, 16)


class Scene(NamedTuple):
    """What one fault acts on, with its own random numbers."""

    name: str
    cluster: Cluster
    chance: random.Random

    def event(self, details: str) -> AbstractContextManager[None]:
        return self.cluster.event(self.name, details)

    def duration(self, bounds: tuple[float, float] = OUTAGE_S) -> float:
        return round(self.chance.uniform(*bounds), 1)

    def machine(self) -> Machine:
        return self.chance.choice(self.cluster.machines)

    def member(self) -> Machine:
        """A member, and if possible one that runs."""
        members = self.cluster.members
        return self.chance.choice([machine for machine in members if machine.is_running] or members)

    def majority(self) -> list[Machine]:
        """All members but one. They hold a majority of the replicas of every key."""
        spared = self.member()
        return [machine for machine in self.cluster.members if machine is not spared]

    def area(self, around: Host, scopes: list[str]) -> tuple[str, Callable[[Host], bool]]:
        """The name of a host, zone, site or the whole cluster, and a test for its hosts."""
        match self.chance.choice(scopes):
            case "host":
                return around.name, lambda host: host is around
            case "site" if len(self.cluster.sites) > 1:
                return f"site {around.site}", lambda host: host.site == around.site
            case "zone" | "site":
                zone = (around.site, around.zone)
                return f"zone {'/'.join(zone)}", lambda host: (host.site, host.zone) == zone
            case _:
                return "all machines", lambda _: True

    def impair(self, details: str, impairment: Impairment, seconds: float) -> Task:
        office = self.cluster.office
        applies = impairment.applies
        impairment.applies = lambda source, target: office not in (source, target) and applies(source, target)
        with self.event(f"{details} for {seconds} s"), self.cluster.network.impaired(impairment):
            yield seconds
