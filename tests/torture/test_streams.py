"""The checker of streams accepts correct histories, and names the rule that a wrong one breaks."""

from typing import Any

from check_streams import Entry, StreamState
from history import LINEARIZABLE, Doubt, Operation, Rule, Source
from test_ledger import REFUSED, UNKNOWN, Checker, read, write

A = ((1, 0), "a")
B = ((2, 0), "b")
C = ((10, 0), "c")


def append(at: float, entry: Entry) -> Operation:
    return write("append", at, entry[1], result=entry[0])


def deliver(at: float, *entries: Entry) -> Operation:
    return read("deliver", at, list(entries))


def acknowledge(at: float, count: int = 1) -> Operation:
    return write("acknowledge", at, "1-0", result=count)


def inspect(at: float, *entries: Entry, delivered: int = 0, pending: int = 0, **fields: Any) -> Operation:
    state = StreamState(list(entries), len(entries), (delivered, 0), [(pending, 0)] if pending else [])
    return read("inspect", at, state, **fields)


class Streams(Checker):
    kind = "stream"

    def judge(self, rule: Rule | None, *operations: Operation) -> None:
        """Each history starts with the entry A."""
        self.expect(rule, LINEARIZABLE, append(0, A), *operations)

    def test_confirmed_entries_stay_and_no_others_appear(self) -> None:
        self.judge(None, inspect(0.2), inspect(1, A))
        self.judge(Rule.LOST, inspect(1))
        self.judge(Rule.INVENTED, inspect(1, A, B))
        self.judge(Rule.REFUSED, write("append", 1, "b", REFUSED), inspect(2, A, B))
        self.judge(Rule.NOT_ATOMIC, read("inspect", 1, StreamState([A], 2, (0, 0), [])))

    def test_unknown_append_takes_effect_at_most_once_at_any_time(self) -> None:
        unknown = write("append", 1, "c", UNKNOWN)
        self.judge(None, unknown, append(2, B), inspect(3, A, B), inspect(4, A, B, C))
        self.judge(Rule.DUPLICATED, unknown, inspect(2, A, ((2, 0), "c"), C))

    def test_ids_never_repeat_or_go_back(self) -> None:
        self.judge(None, append(1, C), append(1.2, B))
        self.judge(Rule.REORDERED, append(1, C), append(2, B))
        self.judge(Rule.REORDERED, append(1, B), inspect(2, B, A))
        self.judge(Rule.DUPLICATED, append(0, ((1, 0), "b")))

    def test_removals_affect_exactly_their_entries(self) -> None:
        for action, bound in (("erase", "1-0"), ("trim", "2-0")):
            history = [append(1, B), write(action, 2, bound)]
            self.judge(None, *history, inspect(3, B), deliver(4, B))
            self.judge(Rule.LOST, *history, inspect(3))
            self.judge(Rule.OVERWRITTEN, *history, deliver(3, A))
            self.judge(None, write(action, 2, bound, UNKNOWN), inspect(3, A), inspect(4))
            self.judge(Rule.REFUSED, write(action, 2, bound, REFUSED), inspect(3))

    def test_entries_are_delivered_once_and_in_order(self) -> None:
        self.judge(None, append(1, B), deliver(2, B), deliver(2.2, A), deliver(3))
        self.judge(Rule.DUPLICATED, deliver(1, A), deliver(1, A))
        self.judge(Rule.REORDERED, append(1, B), deliver(2, B), deliver(3, A))
        self.judge(Rule.LOST, append(1, B), deliver(2, B))
        self.judge(Rule.LOST, deliver(1, A), inspect(2, A))

    def test_unknown_delivery_takes_few_entries_and_leaves_them_pending(self) -> None:
        unknown = write("deliver", 1, "", UNKNOWN)
        self.judge(None, unknown, deliver(2, A))
        self.judge(None, unknown, deliver(2), inspect(3, A, delivered=1, pending=1), read("claim", 4, [A]))
        self.judge(Rule.LOST, unknown, inspect(2, A, delivered=1))
        self.judge(Rule.LOST, unknown, append(2, B), append(3, C), deliver(4))
        self.judge(Rule.LOST, write("deliver", 1, "", REFUSED), inspect(2, A, delivered=1, pending=1))

    def test_waiting_client_of_a_living_node_gets_what_was_delivered_to_it(self) -> None:
        passed = inspect(2, A, delivered=1, pending=1)
        for doubt, rule in ((Doubt.LEFT, None), (Doubt.CLOSED, Rule.LOST), (Doubt.REPORTED, Rule.LOST)):
            self.judge(rule, write("deliver", 1, "", UNKNOWN, doubt=doubt, is_owed_answer=True), passed)

    def test_unknown_write_that_was_seen_stays(self) -> None:
        self.judge(Rule.LOST, write("append", 1, "b", UNKNOWN), inspect(2, A, B), inspect(3, A))
        self.judge(Rule.OVERWRITTEN, write("erase", 1, "1-0", UNKNOWN), inspect(2), inspect(3, A))
        pending = inspect(4, A, delivered=1, pending=1)
        self.judge(Rule.NOT_LINEARIZABLE, write("deliver", 1, "", UNKNOWN), pending, inspect(5, A))
        history = [deliver(1, A), write("acknowledge", 2, "1-0", UNKNOWN)]
        self.judge(Rule.OVERWRITTEN, *history, inspect(3, A, delivered=1), pending)

    def test_entry_is_pending_until_its_acknowledgement(self) -> None:
        history = [deliver(1, A), acknowledge(2)]
        self.judge(None, *history, acknowledge(3, 0), inspect(4, A, delivered=1))
        self.judge(Rule.DUPLICATED, *history, acknowledge(3))
        self.judge(Rule.OVERWRITTEN, *history, read("claim", 3, [A]))
        self.judge(Rule.OVERWRITTEN, *history, inspect(3, A, delivered=1, pending=1))
        self.judge(Rule.LOST, deliver(1, A), acknowledge(2, 0))
        for count in (0, 1):
            self.judge(None, deliver(1, A), write("acknowledge", 2, "1-0", UNKNOWN), acknowledge(3, count))

    def test_backup_may_have_undecided_attempts(self) -> None:
        attempt = ((2, 0), "c")
        self.judge(None, append(1, C), inspect(1, A, attempt, source=Source.BACKUP))
        self.judge(Rule.DUPLICATED, append(1, C), inspect(2, A, attempt, source=Source.BACKUP))
        backup = inspect(2, A, delivered=1, pending=1, source=Source.BACKUP)
        self.judge(None, write("deliver", 2, "", REFUSED), backup)
        self.judge(Rule.LOST, write("deliver", 1, "", REFUSED), backup)
