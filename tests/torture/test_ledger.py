"""Each checker accepts correct histories, and names the rule that a wrong one breaks."""

import itertools
import random
import unittest
from pathlib import Path
from typing import Any

import ledger
from check_bank import BASE, TRANSFERS_MAX, digit
from exemptions import EXEMPTIONS, STALLED_SHUTDOWN, START_ON_FULL_DISK, exemption_for
from history import LINEARIZABLE, SLOPPY, STRICT, Event, Key, Keyspace, Operation, Outcome, Rule, Source
from linearizability import unexplained_operation

ROOT = Path(__file__).resolve().parents[2]
REFUSED = Outcome.REFUSED
UNKNOWN = Outcome.UNKNOWN
OK = Outcome.OK


def write(action: str, at: float, value: str = "", outcome: Outcome = OK, **fields: Any) -> Operation:
    """An operation that takes half a second, unless it has `ended`."""
    return Operation(action, at, fields.pop("ended", at + 0.5), outcome, value, **fields)


def read(action: str, at: float, result: Any, **fields: Any) -> Operation:
    return write(action, at, result=result, **fields)


def get(at: float, *values: str, **fields: Any) -> Operation:
    return read("get", at, list(values), **fields)


class Checker(unittest.TestCase):
    kind = ""
    shape = ""

    def key(self, keyspace: Keyspace, *operations: Operation) -> Key:
        return Key("key", keyspace, self.kind, "workload", self.shape, ("a", "b", "c"), list(operations))

    def expect(self, rule: Rule | None, keyspace: Keyspace, *operations: Operation) -> None:
        key = self.key(keyspace, *operations)
        rules = {violation.rule for violation in ledger.violations(key, [])}
        if rule:
            self.assertIn(rule, rules, key)
        else:
            self.assertEqual(rules, set(), key)


class Numbers(Checker):
    kind = "number"

    def test_increments_hide_no_wrong_put(self) -> None:
        history = [write("put", 0, "1000"), write("put", 1, "2000"), write("increment", 2)]
        self.expect(None, STRICT, *history, get(3, "2001"))
        self.expect(None, SLOPPY, *history, get(3, "1000"))
        self.expect(Rule.OVERWRITTEN, STRICT, *history, get(3, "1001"))
        self.expect(Rule.LOST, STRICT, *history, get(3, "1"))
        self.expect(Rule.INVENTED, STRICT, *history, get(3, "x"))
        self.expect(Rule.REFUSED, SLOPPY, write("put", 0, "1000", REFUSED), get(1, "1000"))

    def test_later_increment_counts_once(self) -> None:
        history = [write("put", 0, "1000"), write("increment", 1)]
        self.expect(Rule.LOST, STRICT, *history, get(2, "1000"))
        self.expect(Rule.DUPLICATED, STRICT, *history, get(2, "1002"))
        self.expect(None, STRICT, write("put", 0, "1000", UNKNOWN), write("increment", 1), get(2, "1000"))

    def test_put_and_delete_remove_earlier_increments(self) -> None:
        self.expect(Rule.OVERWRITTEN, STRICT, write("increment", 0), write("put", 1, "1000"), get(2, "1001"))
        self.expect(Rule.OVERWRITTEN, STRICT, write("increment", 0), write("delete", 1), get(2, "1"))
        self.expect(None, STRICT, write("increment", 0.8), write("put", 1, "1000"), get(2, "1001"))


class Sketches(Checker):
    kind = "sketch"

    def test_concurrent_additions_converge_to_their_union(self) -> None:
        history = [write("observe", 0, "e0"), write("observe", 0, "e1"), read("estimate", 1, 1)]
        self.expect(None, SLOPPY, *history, read("estimate", 2, 2, source=Source.SETTLED))
        self.expect(Rule.LOST, SLOPPY, *history, read("estimate", 2, 1, source=Source.SETTLED))
        self.expect(Rule.LOST, STRICT, *history)

    def test_only_an_unknown_addition_may_appear(self) -> None:
        history = [write("observe", 0, "e0", UNKNOWN), read("estimate", 1, 0), read("estimate", 2, 1)]
        self.expect(None, LINEARIZABLE, *history)
        self.expect(Rule.NOT_LINEARIZABLE, LINEARIZABLE, *history, read("estimate", 3, 0))
        self.expect(Rule.REFUSED, SLOPPY, write("observe", 0, "e0", REFUSED), read("estimate", 1, 1))


class Values(Checker):
    kind = "value"

    def test_acknowledged_put_stays(self) -> None:
        self.expect(None, STRICT, write("put", 0, "x"), get(1, "x"))
        self.expect(Rule.LOST, STRICT, write("put", 0, "x"), get(1))
        self.expect(Rule.LOST, STRICT, write("delete", 0), write("put", 1, "x"), get(2))
        self.expect(Rule.LOST, STRICT, write("put", 0, "x"), write("delete", 1, "", REFUSED), get(2))
        self.expect(None, STRICT, write("delete", 0, "", UNKNOWN), write("put", 1, "x"), get(2))

    def test_overwritten_and_deleted_values_stay_gone(self) -> None:
        self.expect(Rule.OVERWRITTEN, STRICT, write("put", 0, "x"), write("put", 1, "y"), get(2, "x"))
        self.expect(Rule.OVERWRITTEN, STRICT, write("put", 0, "x"), write("put", 1, "y"), get(2, "x", "y"))
        self.expect(Rule.OVERWRITTEN, STRICT, write("put", 0, "x"), write("delete", 1), get(2, "x"))
        self.expect(None, STRICT, write("put", 0, "x"), write("put", 0.4, "y"), get(2, "x"))

    def test_sloppy_keyspace_may_be_stale_until_it_has_settled(self) -> None:
        self.expect(None, SLOPPY, write("put", 0, "x"), get(1))
        self.expect(Rule.LOST, SLOPPY, write("put", 0, "x"), get(1, source=Source.SETTLED))

    def test_only_unknown_writes_may_appear_late(self) -> None:
        self.expect(None, STRICT, write("put", 0, "x", UNKNOWN), write("put", 1, "y"), get(2, "x"))
        self.expect(Rule.REFUSED, SLOPPY, write("put", 0, "x", REFUSED), get(1, "x"))
        self.expect(Rule.INVENTED, SLOPPY, get(1, "x"))
        self.expect(Rule.INVENTED, SLOPPY, get(1, "x"), write("put", 2, "x"))

    def test_register_does_not_go_back(self) -> None:
        history = [write("put", 0, "x"), write("put", 1, "y", UNKNOWN), get(2, "y"), get(3, "x")]
        self.expect(Rule.NOT_LINEARIZABLE, LINEARIZABLE, *history)

    def test_only_one_swap_replaces_a_value(self) -> None:
        first = write("swap", 1, "y", result=["x"])
        self.expect(None, LINEARIZABLE, write("put", 0, "x"), first, write("swap", 1, "z", result=["y"]))
        second = write("swap", 1, "z", result=["x"])
        self.expect(Rule.NOT_LINEARIZABLE, LINEARIZABLE, write("put", 0, "x"), first, second)

    def test_unknown_delete_takes_effect_once(self) -> None:
        history = [write("delete", 0, "", UNKNOWN), write("put", 1, "x"), get(2), write("put", 3, "y")]
        self.expect(None, LINEARIZABLE, *history)
        self.expect(Rule.NOT_LINEARIZABLE, LINEARIZABLE, *history, get(4))

    def test_watch_does_not_go_back(self) -> None:
        reports = [get(0, value, ended=end, source=Source.WATCH) for value, end in (("y", 3), ("x", 4))]
        self.expect(Rule.REORDERED, LINEARIZABLE, write("put", 1, "x"), write("put", 2, "y"), *reports)

    def test_search_agrees_with_trying_every_order(self) -> None:
        chance = random.Random(1)
        verdicts = set()
        for _ in range(1500):
            history = []
            for value in "abcde":
                action = chance.choice(["put", "swap", "delete", "get", "get"])
                outcome = OK if action == "get" else chance.choice([OK, OK, UNKNOWN])
                at = chance.uniform(0, 2)
                result = chance.choice([[], [], ["a"], ["b"]])
                history.append(write(action, at, value * (action in ("put", "swap")), outcome, result=result))
            expected = has_valid_order(history)
            verdicts.add(expected)
            self.assertEqual(unexplained_operation(history) is None, expected, self.key(STRICT, *history))
        self.assertEqual(verdicts, {True, False})


def has_valid_order(history: list[Operation]) -> bool:
    for order in itertools.permutations(history):
        if any(second.precedes(first) for first, second in itertools.combinations(order, 2)):
            continue
        # An unknown write that never takes effect is like one that comes last.
        state: list[str] = []
        for operation in order:
            if operation.is_ok and operation.action in ("get", "swap") and operation.result != state:
                break
            if operation.action != "get":
                state = [operation.value] if operation.value else []
        else:
            return True
    return False


class Expiry(Checker):
    kind = "expiring"

    def test_value_lasts_for_its_ttl(self) -> None:
        history = [write("put", 0, "old"), write("put", 1, "x", ttl_ms=5000)]
        self.expect(None, STRICT, *history, get(2, "x"), get(6), get(6, "x"), get(9))
        self.expect(Rule.EXPIRED_EARLY, STRICT, *history, get(2))
        self.expect(Rule.NOT_EXPIRED, SLOPPY, *history, get(9, "x"))
        self.expect(Rule.OVERWRITTEN, STRICT, *history, get(9, "old"))
        self.expect(Rule.LOST, STRICT, history[0], write("put", 1, "x", REFUSED, ttl_ms=50), get(9))


class Limiters(Checker):
    kind = "limiter"

    def test_counter_always_has_a_near_expiry_time(self) -> None:
        hit = write("hit", 0, ttl_ms=25)
        self.expect(None, LINEARIZABLE, hit, read("ttl", 1, 20), read("ttl", 2, -2))
        self.expect(Rule.NOT_EXPIRED, LINEARIZABLE, hit, read("ttl", 1, -1))
        self.expect(Rule.NOT_EXPIRED, LINEARIZABLE, hit, read("ttl", 1, 60_000))


class Counters(Checker):
    kind = "counter"

    def test_sum_lies_between_acknowledged_and_possible(self) -> None:
        history = [read("increment", 0, 1), write("increment", 1, "", UNKNOWN)]
        self.expect(None, STRICT, *history, read("count", 2, 1), read("count", 3, 2))
        self.expect(Rule.LOST, STRICT, *history, read("count", 2, 0))
        self.expect(Rule.DUPLICATED, SLOPPY, *history, read("count", 2, 3))
        self.expect(Rule.REFUSED, SLOPPY, write("increment", 0, "", REFUSED), read("count", 2, 1))

    def test_linearizable_counter_issues_each_number_once(self) -> None:
        self.expect(None, LINEARIZABLE, read("increment", 0, 2), read("increment", 0, 1))
        self.expect(None, STRICT, read("increment", 0, 1), read("increment", 0, 1))
        self.expect(Rule.NOT_LINEARIZABLE, LINEARIZABLE, read("increment", 0, 1), read("increment", 0, 1))
        self.expect(Rule.LOST, LINEARIZABLE, read("increment", 0, 1), read("increment", 1, 1))
        unknown = write("increment", 0, "", UNKNOWN)
        self.expect(Rule.NOT_LINEARIZABLE, LINEARIZABLE, unknown, read("count", 1, 1), read("count", 2, 0))


class Collections(Checker):
    kind = "collection"
    shape = "list"

    def test_each_acknowledged_element_is_stored_once(self) -> None:
        add = write("add", 0, "x")
        self.expect(None, STRICT, add, write("add", 0, "y", UNKNOWN), read("elements", 1, ["x"]))
        self.expect(Rule.LOST, STRICT, add, read("elements", 1, []))
        self.expect(Rule.DUPLICATED, SLOPPY, add, read("elements", 1, ["x", "x"]))
        self.expect(Rule.INVENTED, SLOPPY, add, read("elements", 1, ["x", "y"]))
        self.expect(Rule.REFUSED, SLOPPY, write("add", 0, "x", REFUSED), read("elements", 1, ["x"]))

    def test_removal_does_what_its_reply_says(self) -> None:
        add = write("add", 0, "x")
        removed = write("remove", 1, "x", result=True)
        missed = write("remove", 1, "x", result=False)
        self.expect(None, STRICT, add, removed, read("elements", 2, []))
        self.expect(None, STRICT, add, write("remove", 1, "x", UNKNOWN), read("elements", 2, []))
        self.expect(Rule.OVERWRITTEN, STRICT, add, removed, read("elements", 2, ["x"]))
        self.expect(Rule.LOST, STRICT, add, missed, read("elements", 2, []))

    def test_unknown_write_that_was_seen_stays_if_linearizable(self) -> None:
        added = [write("add", 0, "x", UNKNOWN), read("elements", 1, ["x"]), read("elements", 2, [])]
        self.expect(Rule.LOST, LINEARIZABLE, *added)
        self.expect(None, STRICT, *added)
        removal = [write("add", 0, "x"), write("remove", 1, "x", UNKNOWN)]
        removed = [*removal, read("elements", 2, []), read("elements", 3, ["x"])]
        self.expect(Rule.OVERWRITTEN, LINEARIZABLE, *removed)
        self.expect(None, STRICT, *removed)

    def test_pushes_keep_their_order(self) -> None:
        swapped = read("elements", 2, ["y", "x"])
        self.expect(Rule.REORDERED, STRICT, write("add", 0, "x"), write("add", 1, "y"), swapped)
        self.expect(None, SLOPPY, write("add", 0, "x"), write("add", 1, "y"), swapped)
        pushes = [write("add", at, item, interface="redis") for at, item in enumerate("xy")]
        self.expect(Rule.REORDERED, SLOPPY, *pushes, swapped)


class Moves(Checker):
    kind = "collection"
    shape = "two_lists"

    def test_not_even_an_unknown_move_explains_a_missing_job(self) -> None:
        history = [write("add", 0, "x"), write("add", 1, "y"), write("move", 2, "", UNKNOWN)]
        self.expect(None, LINEARIZABLE, *history, read("elements", 3, ["x", "y"]))
        self.expect(Rule.LOST, LINEARIZABLE, *history, read("elements", 3, ["y"]))
        self.expect(Rule.DUPLICATED, LINEARIZABLE, *history, read("elements", 3, ["x", "x", "y"]))
        self.expect(Rule.REORDERED, LINEARIZABLE, *history, read("elements", 3, ["y", "x"]))


class Banks(Checker):
    kind = "bank"

    def transfers(self, outcome: Outcome) -> list[Operation]:
        first = write("transfer", 0, accounts=("a", "b"), amount=1)
        return [first, write("transfer", 1, "", outcome, accounts=("b", "c"), amount=4)]

    def test_transfer_is_whole_and_takes_effect_once(self) -> None:
        self.expect(None, LINEARIZABLE, *self.transfers(OK), read("audit", 2, [-1, -3, 4]))
        self.expect(Rule.LOST, LINEARIZABLE, *self.transfers(OK), read("audit", 2, [-1, 1, 0]))
        self.expect(Rule.REFUSED, LINEARIZABLE, *self.transfers(REFUSED), read("audit", 2, [-1, -3, 4]))
        for balances in ([-1, -3, 0], [-1, 1, 4], [-1, -7, 8]):
            self.expect(Rule.NOT_ATOMIC, LINEARIZABLE, *self.transfers(UNKNOWN), read("audit", 2, balances))

    def test_transfer_that_was_seen_stays(self) -> None:
        audits = [read("audit", 2, [-1, -3, 4]), read("audit", 3, [-1, 1, 0])]
        self.expect(Rule.NOT_LINEARIZABLE, LINEARIZABLE, *self.transfers(UNKNOWN), *audits)

    def test_balance_shows_every_transfer(self) -> None:
        chance = random.Random(1)
        for _ in range(200):
            digits = [chance.randint(-1, 2) for _ in range(TRANSFERS_MAX)]
            balance = sum(count * BASE**place for place, count in enumerate(digits))
            self.assertEqual([digit(balance, BASE**place) for place in range(TRANSFERS_MAX)], digits)


class Exemptions(Checker):
    kind = "value"
    clock = [Event("wrong_clock", "", 0, 1)]

    def misordered(self, keyspace: Keyspace, at: float = 0) -> Key:
        return self.key(keyspace, write("put", at, "x"), write("put", at + 1, "y"), get(at + 2, "x"))

    def covering(self, key: Key, events: list[Event]) -> str | None:
        exemption = exemption_for(next(ledger.CHECKERS[key.kind](key)), events)
        return exemption.name if exemption else None

    def test_manual_has_each_quotation(self) -> None:
        for _, page, quotation in [
            *(exemption[:3] for exemption in EXEMPTIONS),
            START_ON_FULL_DISK,
            STALLED_SHUTDOWN,
        ]:
            self.assertIn(quotation, " ".join((ROOT / page).read_text().split()), page)

    def test_wrong_clock_excuses_only_the_order_of_blind_writes_of_its_time(self) -> None:
        self.assertEqual(self.covering(self.misordered(STRICT), self.clock), "order-by-wrong-clock")
        self.assertIsNone(self.covering(self.misordered(STRICT), [Event("slow_link", "", 0, 1)]))
        self.assertIsNone(self.covering(self.misordered(STRICT, at=100), self.clock))
        self.assertIsNone(self.covering(self.misordered(LINEARIZABLE), self.clock))
        self.assertIsNone(self.covering(self.key(STRICT, write("put", 0, "x"), get(1)), self.clock))

    def test_wrong_clock_excuses_a_late_expiry_but_no_missing_one(self) -> None:
        for ttl_ms, name in ((60_000, "expiry-by-wrong-clock"), (-1, None)):
            key = Key("key", LINEARIZABLE, "limiter", operations=[read("ttl", 1, ttl_ms)])
            self.assertEqual(self.covering(key, self.clock), name)

    def test_outage_excuses_the_order_of_pushes_only_with_a_sloppy_quorum(self) -> None:
        pushes = [write("add", at, item, interface="redis") for at, item in enumerate("xy")]
        history = [*pushes, read("elements", 2, ["y", "x"])]
        for keyspace, name in ((SLOPPY, "concurrent-executors"), (STRICT, None)):
            key = Key("key", keyspace, "collection", shape="list", operations=history)
            self.assertEqual(self.covering(key, [Event("cut", "", 0, 1)]), name)

    def test_backup_may_hold_only_a_refused_write_that_was_still_running(self) -> None:
        for started, name in ((0.2, "undecided-at-the-cut"), (1, None)):
            key = self.key(
                LINEARIZABLE, write("put", 0, "x", REFUSED), get(started, "x", source=Source.BACKUP)
            )
            self.assertEqual(self.covering(key, []), name)

    def test_run_fails_if_exemptions_cover_over_five_percent(self) -> None:
        totals = ledger.Totals()
        for _ in range(19):
            totals.add(self.key(STRICT, write("put", 0, "x")), self.clock)
        totals.add(self.misordered(STRICT), self.clock)
        self.assertEqual(totals.problems(["workload"]), [])
        totals.add(self.misordered(STRICT), self.clock)
        self.assertEqual(totals.problems(["workload"]), ["exemptions cover 2 of the 21 keys of the run"])

    def test_run_fails_if_a_workload_acknowledges_nothing(self) -> None:
        totals = ledger.Totals()
        totals.add(self.key(STRICT, write("put", 0, "x", UNKNOWN), get(1)), [])
        self.assertEqual(totals.problems(["workload"]), ["the workload workload has acknowledged nothing"])
