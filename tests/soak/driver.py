"""Runs the workloads' steps in turn, each on the next serving node, and repeats a step after a setback."""

import time
from collections.abc import Callable
from pathlib import Path

import available
import linearizable
import listeners
from connections import Address, Client, Failure, Setback, setbacks
from fleet import Fleet
from workload import Workload

REPEAT_AFTER_S = 0.5
STUCK_AFTER_S = 120


def all_workloads(survivor: Address) -> list[Workload]:
    return [
        available.BlindWrites(),
        available.CausalWrites(),
        available.Strings(),
        available.LargeValues(),
        available.Deletes(),
        available.Expiry(),
        available.Counter(),
        available.Collections(),
        available.GroupQueue(),
        linearizable.ListQueue(),
        linearizable.Schedule(),
        linearizable.Stream(),
        linearizable.Transactions(),
        linearizable.Scripts(),
        listeners.LongWatch(survivor),
        listeners.PubSub(survivor),
        listeners.Feed(),
        listeners.Visitors(),
    ]


class Driver:
    def __init__(self, fleet: Fleet, log: Path) -> None:
        self.fleet = fleet
        self.log = log
        self.workloads = all_workloads(fleet.survivor.address)
        self.clients: dict[Address, Client] = {}
        self.steps = 0
        self.setbacks = 0

    def prepare(self) -> None:
        for workload in self.workloads:
            self.insist(workload, workload.prepare)

    def next_workload(self) -> Workload:
        return self.workloads[self.steps % len(self.workloads)]

    def step(self) -> None:
        workload = self.next_workload()
        self.insist(workload, workload.step)
        workload.number += 1
        self.steps += 1

    def drop_stale_clients(self) -> None:
        """Closes the connections to the nodes that have stopped serving."""
        for address in self.clients.keys() - self.fleet.serving():
            self.clients.pop(address).close()

    def insist(self, workload: Workload, action: Callable[[Client], None]) -> None:
        serving = self.fleet.serving()
        address = serving[workload.number % len(serving)]
        if address not in self.clients:
            self.clients[address] = Client(address)
        client = self.clients[address]
        deadline = time.monotonic() + STUCK_AFTER_S
        workload.is_repeat = False
        while True:
            try:
                with setbacks():
                    action(client)
                return
            except Setback as setback:
                description = f"{workload.name}, step {workload.number}: {setback}"
            self.setbacks += 1
            with self.log.open("a") as log:
                print(time.strftime("%T"), description, file=log)
            self.fleet.supervise()
            if time.monotonic() > deadline:
                raise Failure(f"no success in {STUCK_AFTER_S} s: {description}")
            # A connection may be in the middle of a reply or a transaction.
            client.close()
            workload.close()
            workload.is_repeat = True
            time.sleep(REPEAT_AFTER_S)
