"""Tests the HTTP API against its OpenAPI description, with all checks of Schemathesis.

It runs in a grouped keyspace of each mode, and with generated keyspace names.
"""

import os
import subprocess
import sys
import tempfile
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "redis"))
import servers

# A schema cannot say which keyspaces, contexts, cursors and revisions exist, so valid input may be refused.
# 503 and 504 are the documented replies to a generated timeout of a millisecond.
CONFIG = """
[checks]
positive_data_acceptance.expected-statuses = ["2xx", "300", "304", "400", "404", "409", "412", "503", "504"]
not_a_server_error.expected-statuses = ["2xx", "3xx", "4xx", "503", "504"]
"""


def main() -> None:
    parser = servers.arguments(__doc__)
    parser.add_argument("--examples", default="100", help="the number of cases per operation and phase")
    arguments = parser.parse_args()
    program = Path(sys.executable).with_name("schemathesis")
    with servers.anser(arguments.anser.resolve()) as cluster, tempfile.TemporaryDirectory() as scratch:
        url = f"http://127.0.0.1:{cluster.ports[0] + 1}/v1/openapi.json"

        def check(config: str, *options: str) -> None:
            Path(scratch, "schemathesis.toml").write_text(config)
            command = [str(program), "run", url, "--checks", "all", "--max-examples", arguments.examples]
            subprocess.check_call(
                [*command, *options], cwd=scratch, env=os.environ | {"no_proxy": "127.0.0.1"}
            )

        for mode in servers.DATABASES:
            cluster.run("keyspace", "create", mode, "--grouped", "--mode", mode, "--feed", "1h")
            # The response to a valid watch never ends.
            check(f'{CONFIG}[parameters]\nkeyspace = "{mode}"\n', "--exclude-tag", "watches")
        check(CONFIG, "--exclude-tag", "watches")
        check(f'{CONFIG}[parameters]\nkeyspace = "missing"\n', "--include-tag", "watches")


if __name__ == "__main__":
    main()
