"""The checker of queues accepts correct histories, and names the rule that a wrong one breaks."""

import itertools
import random
import time
from typing import Any

import ledger
from history import LINEARIZABLE, Doubt, Event, Operation, Rule, Source
from test_ledger import REFUSED, UNKNOWN, Checker, read, write

JOBS = [write("add", 0, "x"), write("add", 1, "y")]
LONG_HISTORY_JOBS = 30_000
# A checker that compared all pairs would need many minutes.
LONG_HISTORY_S = 30


def pop(at: float, *jobs: str, **fields: Any) -> Operation:
    return read("pop", at, list(jobs), **fields)


def elements(at: float, *jobs: str, **fields: Any) -> Operation:
    return read("elements", at, list(jobs), **fields)


def unknown_pop(at: float, doubt: Doubt, *downtimes: Event) -> Operation:
    return write("pop", at, "", UNKNOWN, doubt=doubt, is_owed_answer=True, downtimes=downtimes)


class Lists(Checker):
    kind = "queue"
    shape = "list"

    def judge(self, rule: Rule | None, *operations: Operation) -> None:
        """Each history starts with the jobs x and y."""
        self.expect(rule, LINEARIZABLE, *JOBS, *operations)

    def test_each_job_is_delivered_once_and_in_order(self) -> None:
        self.judge(None, pop(2, "x"), elements(3, "y"))
        self.judge(None, pop(2, "y"), pop(2.2, "x"), pop(3))
        self.judge(Rule.DUPLICATED, pop(2, "x"), pop(3, "x"))
        self.judge(Rule.OVERWRITTEN, pop(2, "x"), elements(3, "x", "y"))
        self.judge(Rule.REORDERED, pop(2, "y"), pop(3, "x"))
        self.judge(Rule.REORDERED, elements(2, "y", "x"))
        self.judge(Rule.LOST, pop(2), pop(3, "x"), pop(4, "y"))

    def test_every_kind_of_reply_shows_a_vanished_job(self) -> None:
        for witness in (pop(2), pop(2, "y"), elements(2, "y")):
            self.judge(Rule.VANISHED, witness)
            self.judge(Rule.VANISHED, write("pop", 1, "", REFUSED), witness)

    def test_client_that_has_left_explains_one_job(self) -> None:
        left = unknown_pop(2, Doubt.LEFT)
        self.judge(None, left, elements(3, "y"))
        self.judge(None, left, elements(3, "x", "y"), elements(4, "y"))
        self.judge(Rule.VANISHED, left, elements(3))

    def test_client_explains_no_job_that_was_gone_before_its_pop(self) -> None:
        self.judge(Rule.VANISHED, pop(2, "y"), unknown_pop(3, Doubt.LEFT), elements(4))

    def test_client_explains_no_job_that_is_seen_again(self) -> None:
        left = unknown_pop(2, Doubt.LEFT)
        self.judge(Rule.REORDERED, left, pop(3, "y"), pop(4, "x"))
        self.judge(Rule.OVERWRITTEN, left, elements(3, "y"), elements(4, "x", "y"))

    def test_blocking_pop_whose_client_has_left_explains_one_job_that_returns(self) -> None:
        def left(at: float, doubt: Doubt = Doubt.LEFT) -> Operation:
            return write("pop", at, "", UNKNOWN, doubt=doubt, is_owed_answer=True, form="blocking")

        self.judge(None, left(2), pop(3, "y"), pop(4, "x"))
        self.judge(None, left(2), elements(3, "y"), elements(4, "x", "y"))
        self.judge(None, left(2), left(2), pop(3), elements(4, "y", "x"))
        self.judge(Rule.LOST, left(2), pop(3), pop(4, "x"), pop(4, "y"))
        self.judge(Rule.REORDERED, pop(2, "y"), left(3), pop(4, "x"))
        self.judge(Rule.REORDERED, left(2, Doubt.CLOSED), pop(3, "y"), pop(4, "x"))
        self.judge(Rule.DUPLICATED, left(2), pop(3, "x"), pop(4, "x"))
        self.judge(Rule.OVERWRITTEN, left(2), pop(3, "x"), elements(4, "x", "y"))

    def test_waiting_client_explains_a_job_only_if_its_own_node_was_down(self) -> None:
        for doubt in (Doubt.CLOSED, Doubt.REPORTED):
            self.judge(None, unknown_pop(2, doubt, Event("SIGKILL", "", 2.4, 2.6)), elements(3, "y"))
            self.judge(Rule.VANISHED, unknown_pop(2, doubt), elements(3, "y"))
            for at in (1, 2.6):
                downtime = Event("SIGKILL", "", at, at + 0.1)
                self.judge(Rule.VANISHED, unknown_pop(2, doubt, downtime), elements(3, "y"))

    def test_living_node_may_close_a_connection_without_effect_but_reports_no_doubt(self) -> None:
        self.judge(None, unknown_pop(2, Doubt.CLOSED), elements(3, "x", "y"))
        self.judge(Rule.UNANSWERED, unknown_pop(2, Doubt.REPORTED), elements(3, "x", "y"))

    def test_unknown_push_that_was_seen_stays(self) -> None:
        push = write("add", 2, "z", UNKNOWN)
        self.judge(None, push, elements(3, "x", "y"), elements(4, "x", "y", "z"))
        self.judge(Rule.VANISHED, push, elements(3, "x", "y", "z"), elements(4, "x", "y"))
        self.judge(None, push, elements(3, "x", "y", "z", source=Source.BACKUP), elements(4, "x", "y"))

    def test_backup_may_lack_a_job_only_for_a_pop_that_was_undecided(self) -> None:
        backup = elements(3, "y", source=Source.BACKUP)
        self.judge(None, write("pop", 3, "", REFUSED), backup, elements(4, "x", "y"))
        self.judge(Rule.LOST, write("pop", 2, "", REFUSED), backup, elements(4, "x", "y"))

    def test_no_history_of_a_correct_queue_is_rejected_and_each_loss_is(self) -> None:
        chance = random.Random(1)
        for _ in range(300):
            history = correct_history(chance, 12)
            self.expect(None, LINEARIZABLE, *history)
            for lost in (one for one in history if one.action == "pop" and one.result):
                rest = [one for one in history if one is not lost]
                self.expect(Rule.VANISHED, LINEARIZABLE, *rest)

    def test_long_history_is_checked_quickly(self) -> None:
        key = self.key(LINEARIZABLE, *correct_history(random.Random(1), 2 * LONG_HISTORY_JOBS))
        started = time.process_time()
        self.assertEqual(len(ledger.violations(key, [])), 0)
        self.assertLess(time.process_time() - started, LONG_HISTORY_S)


def correct_history(chance: random.Random, steps: int) -> list[Operation]:
    """Overlapping pushes and pops, each of which takes effect at a whole second, and a final read."""
    queue: list[str] = []
    history = []
    names = map(str, itertools.count())
    for second in range(steps):
        started = second - chance.uniform(0, 3)
        ended = second + chance.uniform(0, 3)
        if chance.random() < 0.5:
            queue.append(next(names))
            history.append(write("add", started, queue[-1], ended=ended))
        else:
            history.append(pop(started, *queue[:1], ended=ended))
            del queue[:1]
    return [*history, elements(steps + 3, *queue)]


class Sets(Checker):
    kind = "queue"
    shape = "set"

    def test_jobs_have_no_order_but_never_vanish(self) -> None:
        self.expect(None, LINEARIZABLE, *JOBS, elements(2, "y", "x"), pop(3, "y"), pop(4, "x"))
        self.expect(Rule.VANISHED, LINEARIZABLE, *JOBS, pop(2, "y"), pop(3))
