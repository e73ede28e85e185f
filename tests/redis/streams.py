"""Reads the replies of stream commands, and masks the parts in which two correct servers differ."""

from resp import Reply

EntryId = tuple[int, int]

# Redis' memory layout, and times.
LAYOUT = {b"radix-tree-keys", b"radix-tree-nodes"}
TIMES = {b"idle", b"inactive", b"seen-time", b"active-time"}
# Longer than a test. The idle times that the tests set are multiples of it.
TIME_UNIT_MS = 10**9


def entry_id(reply: Reply) -> EntryId:
    time_ms, sequence = reply.text.split(b"-")
    return int(time_ms), int(sequence)


def fields(reply: Reply) -> dict[bytes, Reply]:
    return {name.text: value for name, value in zip(reply.items[::2], reply.items[1::2], strict=True)}


def masked(reply: Reply) -> Reply:
    """A reply of `XINFO` or `XPENDING` without the layout, and with coarse times. A time of -1 stays."""
    items = [masked(item) for item in reply.items]
    # A pending entry has its ID, perhaps its owner, a time and a count.
    is_pending = "".join(item.kind for item in items) in ("$::", "$$::")
    for at, item in enumerate(items[1:], 1):
        name = items[at - 1].text
        if item.kind == ":" and name in LAYOUT:
            items[at] = Reply(":")
        elif item.kind == ":" and (name in TIMES or (is_pending and at == len(items) - 2)):
            items[at] = Reply(":", b"%d" % (int(item.text) // TIME_UNIT_MS))
    return reply._replace(items=tuple(items))
