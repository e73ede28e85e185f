#!/usr/bin/env python3
"""Tests backup repositories with three real nodes, in directories and in the S3 server of SeaweedFS.

It needs `weed` (conda-forge's seaweedfs), `age`, `age-keygen`, `unshare` and `ip`. It runs in a private
network namespace, and replaces all AWS_* variables. It covers neither TLS to the bucket nor role credentials.
"""

import shutil
import sys
import tempfile
import time
import traceback
from pathlib import Path

sys.path += [str(Path(__file__).resolve().parents[1] / name) for name in ("kit", "redis")]
import servers  # noqa: E402

import bank  # noqa: E402
import contents  # noqa: E402
import copies  # noqa: E402
import outages  # noqa: E402
import refusals  # noqa: E402
import rollbacks  # noqa: E402
import undo  # noqa: E402
from rig import Rig  # noqa: E402
from stores import seaweedfs  # noqa: E402

CASES = {
    case.__name__: case
    for case in (
        contents.types,
        contents.mass_delete,
        contents.generations,
        contents.failing_keyspace,
        contents.full_log,
        refusals.bad_segments,
        refusals.encryption,
        refusals.second_writer,
        refusals.unreachable_bucket,
        refusals.late_feed,
        refusals.dropped_keyspace,
        refusals.grants,
        refusals.unreadable_operator_profile,
        copies.single_runs,
        copies.beside_feeds,
        copies.repeated_copies,
        copies.copied_parts,
        copies.lost_feed,
        copies.long_collection,
        undo.deploy,
        undo.drop,
        undo.interrupted_drop,
        undo.drop_without_access,
        undo.replaced_target,
        undo.lost_generation,
        undo.old_copy,
        undo.parts,
        undo.unfit_target,
        rollbacks.rolled_back_cluster,
        bank.kills,
        outages.worst_day,
        contents.large_collections,
        contents.resume,
    )
}
LOG_LINES_SHOWN = 20


def passes(name: str, rig: Rig) -> bool:
    print(f"{name}: {CASES[name].__doc__}", flush=True)
    rig.log.write_text("")
    started = time.monotonic()
    try:
        CASES[name](rig)
    except Exception:
        print(traceback.format_exc(), *rig.log.read_text().splitlines()[-LOG_LINES_SHOWN:], sep="\n")
        print(f"{name}: FAILED", flush=True)
        return False
    print(f"{name}: passed in {time.monotonic() - started:.0f} s", flush=True)
    return True


def main() -> int:
    parser = servers.arguments(__doc__)
    parser.epilog = "\n".join(f"{name}: {case.__doc__}" for name, case in CASES.items())
    parser.add_argument("cases", nargs="*", metavar="CASE", help="default: all")
    parser.add_argument("--weed", default="weed", help="the binary of SeaweedFS")
    parser.add_argument("--points", type=int, default=30, help="the restores of `kills` and of `worst_day`")
    options = parser.parse_args()
    if unknown := set(options.cases) - set(CASES):
        parser.error(f"--help lists the cases, and has none of {sorted(unknown)}")
    for program in (options.anser, options.weed, "age", "age-keygen"):
        if not shutil.which(program):
            parser.error(f"{program} is missing")
    servers.enter_network_namespace()
    with (
        tempfile.TemporaryDirectory() as root,
        seaweedfs(options.weed, Path(root, "s3")) as server,
        servers.anser(options.anser) as cluster,
    ):
        rig = Rig(cluster, server, Path(root), options.points)
        failed = [name for name in options.cases or CASES if not passes(name, rig)]
    print(f"FAILED: {' '.join(failed)}" if failed else "passed")
    return int(bool(failed))


if __name__ == "__main__":
    sys.exit(main())
