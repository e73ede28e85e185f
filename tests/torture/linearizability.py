"""Searches for an order of a register's operations that agrees with real time and with their replies.

This is the algorithm of Wing and Gong, with Lowe's memory of visited states.
"""

from history import Operation

STATES_MAX = 2_000_000
ABSENT = ""


def unexplained_operation(history: list[Operation]) -> Operation | None:
    """Returns None if the history is linearizable, and otherwise an operation that no order gets past."""
    required = sorted((operation for operation in history if operation.is_ok), key=lambda one: one.ended)
    unknown = [operation for operation in history if operation.is_in_doubt]
    seen = {value for operation in required if is_read(operation) for value in operation.result}
    # An unknown write that nobody has read may as well never have happened.
    optional = [operation for operation in unknown if operation.value in seen]
    deletes = sorted((one for one in unknown if one.action == "delete"), key=lambda one: one.started)
    operations = required + optional

    # A state is a bit for each operation that took effect, the number of unknown deletes that did, and
    # the value.
    start = (0, 0, ABSENT)
    visited = {start}
    pending = [start]
    furthest = 0
    while pending:
        done, deleted, value = pending.pop()
        first = next((index for index in range(len(required)) if not done >> index & 1), None)
        if first is None:
            return None
        furthest = max(furthest, first)
        # Only an operation that began before the first missing one ended can come next.
        deadline = required[first].ended
        candidates = [
            (index, operation)
            for index, operation in enumerate(operations)
            if not done >> index & 1 and operation.started <= deadline and accepts(operation, value)
        ]
        if gets := [index for index, operation in candidates if operation.action == "get"]:
            # A get changes nothing, so it is never wrong to place it at once.
            successors = [(done | 1 << gets[0], deleted, value)]
        else:
            successors = [(done | 1 << index, deleted, operation.value) for index, operation in candidates]
            # Unknown deletes are interchangeable, so they take effect in the order of their starts.
            if value != ABSENT and deleted < len(deletes) and deletes[deleted].started <= deadline:
                successors.append((done, deleted + 1, ABSENT))
        pending += [state for state in reversed(successors) if state not in visited]
        visited.update(successors)
        assert len(visited) < STATES_MAX, "the history is too concurrent to be checked"
    return required[furthest]


def is_read(operation: Operation) -> bool:
    return operation.is_ok and operation.action in ("get", "swap")


def accepts(operation: Operation, value: str) -> bool:
    """Whether the operation's reply is right for a register with this value."""
    return not is_read(operation) or bool(operation.result == ([] if value == ABSENT else [value]))
