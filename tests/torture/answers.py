"""The answers that a request is owed, and the checks that hold for a key of any kind.

An unknown outcome needs a cause at its own client. For the requests that `is_owed_answer` names, a fault
elsewhere is no such cause, however long it lasts.
"""

from collections.abc import Iterator

from history import Doubt, Key, Keyspace, Operation, Rule, Violation

# These remove data, and return it.
HANDOVERS = {"pop", "deliver"}
# Through Redis, the first is `SET` with `GET`, and the others are always a script or a block.
OWED_BY_REDIS = {"swap", "transfer", "hit"}
ATOMIC_FORMS = {"script", "block"}
READS = {"get", "count", "elements", "audit", "ttl", "inspect", "estimate"}
# These continue on nearly full disks. The locks of a script or block need space, as does an audit.
NEEDING_NO_SPACE = HANDOVERS | {"move", "acknowledge"} | (READS - {"audit"})


def is_owed_answer(action: str, form: str, keyspace: Keyspace, interface: str) -> bool:
    """Whether a request must get a definite answer, for as long as its client waits and its node lives."""
    if not keyspace.is_linearizable or action in READS:
        return False
    if action in HANDOVERS:
        return True
    return interface == "redis" and (action in OWED_BY_REDIS or form in ATOMIC_FORMS)


def is_out_of_space(operation: Operation) -> bool:
    return operation.is_refused and str(operation.result).startswith("OOM")


def is_overloaded(operation: Operation) -> bool:
    """Also if only a retry was refused, after an attempt with an unknown outcome."""
    return not operation.is_ok and "overloaded" in str(operation.result)


def check_answers(key: Key) -> Iterator[Violation]:
    for operation in key.operations:
        # A node that has stalled closes the connections whose commands have not started. So a closed
        # connection is a violation only if its request has had an effect, which the key's checker finds.
        if operation.doubt is Doubt.REPORTED and operation.is_void:
            yield Violation(Rule.UNANSWERED, key, operation)
        needs_space = operation.action not in NEEDING_NO_SPACE or operation.form in ATOMIC_FORMS
        if is_out_of_space(operation) and not needs_space:
            yield Violation(Rule.NO_SPACE, key, operation)
