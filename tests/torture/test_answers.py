"""Which requests are owed an answer, and what the ledger concludes if they get none."""

from typing import Any

import ledger
from answers import is_owed_answer
from history import LINEARIZABLE, SLOPPY, Doubt, Event, Operation, Rule
from test_ledger import REFUSED, UNKNOWN, Checker, read, write


class Promises(Checker):
    def test_handovers_and_verdicts_of_linearizable_keyspaces_are_owed(self) -> None:
        for action, form, keyspace, interface, expected in [
            ("pop", "", LINEARIZABLE, "sdk", True),
            ("pop", "blocking", LINEARIZABLE, "redis", True),
            ("deliver", "", LINEARIZABLE, "redis", True),
            ("append", "script", LINEARIZABLE, "redis", True),
            ("hit", "", LINEARIZABLE, "redis", True),
            ("transfer", "", LINEARIZABLE, "redis", True),
            ("transfer", "", LINEARIZABLE, "http", False),
            ("swap", "", LINEARIZABLE, "redis", True),
            ("swap", "", LINEARIZABLE, "sdk", False),
            ("append", "", LINEARIZABLE, "redis", False),
            ("inspect", "block", LINEARIZABLE, "redis", False),
            ("hit", "", SLOPPY, "redis", False),
        ]:
            with self.subTest(action=action, form=form, interface=interface):
                self.assertEqual(is_owed_answer(action, form, keyspace, interface), expected)


class Verdicts(Checker):
    kind = "bank"

    def transfer(self, doubt: Doubt, **fields: Any) -> Operation:
        return write("transfer", 0, "", UNKNOWN, accounts=("a", "b"), amount=1, doubt=doubt, **fields)

    def test_block_commits_without_a_verdict_only_for_a_cause_at_its_client(self) -> None:
        applied = read("audit", 1, [-1, 1, 0])
        killed = [Event("SIGKILL", "", 0.2, 0.3)]
        self.expect(None, LINEARIZABLE, self.transfer(Doubt.LEFT, is_owed_answer=True), applied)
        closed = self.transfer(Doubt.CLOSED, is_owed_answer=True, downtimes=killed)
        self.expect(None, LINEARIZABLE, closed, applied)
        self.expect(Rule.REFUSED, LINEARIZABLE, self.transfer(Doubt.CLOSED, is_owed_answer=True), applied)
        self.expect(Rule.UNANSWERED, LINEARIZABLE, self.transfer(Doubt.REPORTED, is_owed_answer=True))

    def test_audit_settles_a_transfer_that_was_reported_as_unknown(self) -> None:
        audits = [read("audit", 1, [0, 0, 0]), read("audit", 2, [-1, 1, 0])]
        self.expect(Rule.NOT_LINEARIZABLE, LINEARIZABLE, self.transfer(Doubt.REPORTED), *audits)
        self.expect(None, LINEARIZABLE, self.transfer(Doubt.REPORTED, ended=1.2), *audits)
        self.expect(None, LINEARIZABLE, self.transfer(Doubt.LEFT), *audits)


class Swaps(Checker):
    kind = "value"

    def test_swap_takes_effect_without_a_reply_only_for_a_cause_at_its_client(self) -> None:
        for doubt, rule in ((Doubt.LEFT, None), (Doubt.CLOSED, Rule.REFUSED)):
            swap = write("swap", 1, "y", UNKNOWN, doubt=doubt, is_owed_answer=True)
            self.expect(rule, LINEARIZABLE, write("put", 0, "x"), swap, read("get", 2, ["y"]))


class Space(Checker):
    kind = "queue"

    def refused(self, action: str, **fields: Any) -> Operation:
        return write(action, 0, "", REFUSED, result="OOM the disks are nearly full", **fields)

    def test_only_requests_that_grow_a_key_or_lock_it_need_space(self) -> None:
        self.expect(None, LINEARIZABLE, self.refused("add"), self.refused("pop", form="script"))
        for action in ("pop", "move", "deliver", "acknowledge", "elements"):
            self.expect(Rule.NO_SPACE, LINEARIZABLE, self.refused(action))

    def test_completely_full_disk_excuses_a_pop_but_no_read(self) -> None:
        for action, event, count in [
            ("pop", Event("full_disk", "", 0, 1), 0),
            ("pop", Event("full_disk", "", 1, 2), 1),
            ("pop", Event("nearly_full_majority", "", 0, 1), 1),
            ("elements", Event("full_disk", "", 0, 1), 1),
        ]:
            key = self.key(LINEARIZABLE, self.refused(action))
            self.assertEqual(len(ledger.violations(key, [event])), count, event)
