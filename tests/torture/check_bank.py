"""Checks transfers between the accounts of a bank, which all start at zero.

The amount of each transfer is another power of four. The digits of a balance therefore show how often each
transfer has changed it.
"""

from collections.abc import Iterator
from itertools import permutations

from history import Doubt, Key, Operation, Rule, Source, Violation

BASE = 4
# Lua's numbers must hold every balance exactly, and it prints 14 digits.
TRANSFERS_MAX = 22


def digit(balance: int, amount: int) -> int:
    """The multiple of `amount` in a balance, from -1 to 2."""
    lower_digits_min = (amount - 1) // (BASE - 1)
    return ((balance + lower_digits_min) // amount + 1) % BASE - 1


def check_bank(key: Key) -> Iterator[Violation]:
    transfers = key.having("transfer")
    audits = key.acknowledged("audit")
    applied: dict[Operation, list[Operation]] = {}
    for audit in audits:
        balances = dict(zip(key.accounts, audit.result, strict=True))
        expected = dict.fromkeys(key.accounts, 0)
        applied[audit] = []
        for transfer in transfers:
            sender, recipient = transfer.accounts
            if digit(balances[recipient], transfer.amount) == 0:
                if transfer.precedes(audit):
                    yield Violation(Rule.LOST, key, audit, (transfer,))
                continue
            applied[audit].append(transfer)
            expected[sender] -= transfer.amount
            expected[recipient] += transfer.amount
            if not transfer.may_affect(audit):
                yield Violation(Rule.REFUSED if transfer.is_void else Rule.INVENTED, key, audit, (transfer,))
        if balances != expected:
            yield Violation(Rule.NOT_ATOMIC, key, audit)

    # A transfer that one audit has seen stays, even if its own outcome is unknown.
    for first in audits:
        for second in audits:
            undone = tuple(transfer for transfer in applied[first] if transfer not in applied[second])
            if undone and first.precedes(second) and first.source is not Source.BACKUP:
                yield Violation(Rule.NOT_LINEARIZABLE, key, second, undone)

    # A transfer that was reported as unknown can no longer commit once an audit has missed it
    # (node/docs/reference/transactions.md). A client that has left does not know when the transfer ends.
    live = [audit for audit in audits if audit.source is not Source.BACKUP]
    for first, second in permutations(live, 2):
        late = tuple(
            transfer
            for transfer in applied[second]
            if transfer.doubt is Doubt.REPORTED
            and transfer.ended < first.started
            and transfer not in applied[first]
        )
        if late and first.precedes(second):
            yield Violation(Rule.NOT_LINEARIZABLE, key, second, (*late, first))
