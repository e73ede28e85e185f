"""Runs scenarios inside the container of lifecycle.py."""

import argparse
import sys
import traceback

import certificates
import layout
import mistakes
import operations
import probes
import rollouts
import scaling
from control_plane import Api, run
from release import Release

SCENARIOS = {
    scenario.__name__: scenario
    for scenario in (
        probes.defaults,
        probes.readiness,
        scaling.scaling,
        scaling.unschedulable,
        scaling.data_centres,
        rollouts.rolling_update,
        rollouts.rollouts,
        rollouts.rollback_without_quorum,
        operations.passwords_and_backups,
        operations.lost_nodes,
        certificates.own_authority,
        certificates.external_issuer,
        mistakes.refused_scaling,
        mistakes.manual_changes,
    )
}
LOG_CHARACTERS_MAX = 2000
LOGS_MAX = 10


def diagnose(release: Release) -> None:
    for pod, text in release.logs()[-LOGS_MAX:]:
        print(f"--- {pod}\n{text[-LOG_CHARACTERS_MAX:]}")
    print(run("kubectl", "get", "pods,jobs,persistentvolumeclaims", "--output=wide"))
    print(run("kubectl", "events", "--types=Warning")[-LOG_CHARACTERS_MAX:])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("scenarios", nargs="+", choices=SCENARIOS)
    parser.add_argument("--request-timeout", default="2s", help="for the clients of the SDK")
    options = parser.parse_args()
    api = Api(layout.KUBECONFIG)
    failed = []
    for name in options.scenarios:
        print(f"{name}: {SCENARIOS[name].__doc__}")
        release = Release(api, options.request_timeout)
        try:
            SCENARIOS[name](release)
        except Exception:
            traceback.print_exc(file=sys.stdout)
            diagnose(release)
            failed.append(name)
    if failed:
        sys.exit(f"FAILED: {' '.join(failed)}")
    print(f"passed: {' '.join(options.scenarios)}")


if __name__ == "__main__":
    main()
