#!/usr/bin/env python3
"""Runs the standalone cases of a compatibility suite on a keyspace of each mode.

The suite is `cts.json` of https://github.com/tair-opensource/resp-compatibility (MIT licence). A case is
covered if `COMMAND` lists all its commands. A covered case must pass, and in any other case an unlisted
command must get an error.
"""

import json
import shlex
import sys
from collections import Counter
from pathlib import Path
from typing import Any

import servers
from resp import Connection, Reply


def plain(reply: Reply) -> object:
    """A RESP2 reply in the notation of the suite."""
    if reply.is_null:
        return None
    if reply.kind == "*":
        return [plain(item) for item in reply.items]
    if reply.kind == ":":
        return int(reply.text)
    return reply if reply.is_error else reply.text.decode(errors="replace")


def unordered(value: object) -> object:
    return sorted(map(unordered, value), key=repr) if isinstance(value, list) else value


def words(case: dict[str, Any], line: str) -> list[bytes]:
    if case.get("command_binary"):
        return [word.encode().decode("unicode_escape").encode("latin-1") for word in line.split(" ")]
    return [word.encode() for word in shlex.split(line.replace("\\", "\\\\").replace("'", "\\'"))]


def run_case(connection: Connection, case: dict[str, Any], supported: set[bytes]) -> str:
    """Returns `passed`, `refused`, or a description of the failure."""
    commands = [words(case, line) for line in case["command"]]
    is_covered = all(command[0].lower() in supported for command in commands)
    for command, expected in zip(commands, case["result"], strict=False):
        reply = connection.call(*command)
        if command[0].lower() not in supported:
            return "refused" if reply.is_error else f"{command} is not listed, but gave {reply}"
        found = plain(reply)
        is_equal = unordered(found) == unordered(expected) if case.get("sort_result") else found == expected
        if is_covered and not is_equal:
            return f"{command} gave {found!r} instead of {expected!r}"
    return "passed"


def main() -> int:
    parser = servers.arguments(__doc__)
    parser.add_argument("suite", type=Path, help="the path of cts.json")
    options = parser.parse_args()
    cases = json.loads(options.suite.read_text())
    cases = [case for case in cases if case.get("tags") != "cluster" and not case.get("skipped")]
    failures = 0
    with servers.anser(options.anser) as cluster:
        for mode, database in servers.DATABASES.items():
            counts: Counter[str] = Counter()
            control = Connection(cluster.ports[0], database)
            supported = {entry.items[0].text for entry in control.call("COMMAND").items}
            for number, case in enumerate(cases):
                flushed = control.call("FLUSHDB")
                assert flushed.text == b"OK", flushed
                connection = Connection(cluster.ports[number % len(cluster.ports)], database)
                result = run_case(connection, case, supported)
                connection.close()
                if result not in ("passed", "refused"):
                    print(f"{mode}: {case['name']}: {result}")
                    result = "failed"
                counts[result] += 1
            failures += counts["failed"]
            summary = ", ".join(f"{counts[result]} {result}" for result in ("passed", "failed", "refused"))
            print(f"{mode}: {len(cases)} cases: {summary}")
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main())
