"""Tests the selection on the real workspace, the list of changed files, and the scripts that read a plan."""

import os
import re
import subprocess
import tempfile
import unittest
from pathlib import Path

import workspace
from plan import ROOT, changed_files, merge_base
from selection import CHECKS, DIRECTORIES, GATEWAY_ONLY, JOBS, SCRIPT_CHECKS, Plan, for_changes, for_job

WORKSPACE = workspace.load(ROOT)
BINARIES = {binary.name for binary in WORKSPACE.test_binaries}
GATEWAY_FILE = "node/gateway/src/redis/connection.rs"


def plan_of(*paths: str) -> Plan:
    return for_changes(list(paths), WORKSPACE)


def binaries_of(plan: Plan) -> set[str]:
    return BINARIES - plan.skipped_binaries if "tests" in plan.checks else set()


class Changes(unittest.TestCase):
    def test_no_change_selects_nothing(self) -> None:
        self.assertEqual(plan_of().checks, set())

    def test_shared_and_unknown_files_select_everything(self) -> None:
        shared = ["Cargo.lock", "node/gateway/Cargo.toml", ".cargo/config.toml", ".ci/plan/plan.py"]
        unknown = [
            "node/main.rs",
            "deploy/anser.service",
            "actors/removed/src/lib.rs",
            "tests/fuzz/seeds.txt",
        ]
        for path in shared + unknown:
            with self.subTest(path):
                self.assertEqual(plan_of("README.md", path).lines(), [])

    def test_gateway_skips_the_core_and_the_other_languages(self) -> None:
        plan = plan_of(GATEWAY_FILE)
        rust = {"format", "clippy", "rustdoc", "tests", "mutations"}
        self.assertEqual(plan.checks, rust | SCRIPT_CHECKS | {"site"})
        dependents = {"anser-gateway/anser_gateway", "anser-node/anser_node", "anser/smoke", "anser/releases"}
        self.assertLessEqual(dependents | {"anser/cluster", "anser/tidy"}, binaries_of(plan))
        unaffected = {"anser-sim/simulation", "anser-disk/anser_disk", "anser/properties"}
        self.assertLessEqual(unaffected, plan.skipped_binaries)
        self.assertLessEqual({"api", "http_limits", "redis", "watches"}, set(plan.filters["anser/cluster"]))
        self.assertNotIn("backup", plan.filters["anser/cluster"])

    def test_other_changes_beside_the_gateway_select_all_cluster_tests(self) -> None:
        shared = ["node/gateway/src/tls.rs", "node/gateway/src/http/documents.rs"]
        for path in [*shared, "node/cli/src/lib.rs", "tests/cluster/backup.rs"]:
            with self.subTest(path):
                plan = plan_of(GATEWAY_FILE, path)
                self.assertIn("anser/cluster", binaries_of(plan))
                self.assertEqual(plan.filters, {})

    def test_model_selects_every_test(self) -> None:
        self.assertEqual(binaries_of(plan_of("wire/model/src/lib.rs")), BINARIES)

    def test_evaluator_selects_the_simulator(self) -> None:
        self.assertIn("anser-sim/simulation", binaries_of(plan_of("node/evaluator/src/lib.rs")))

    def test_command_line_selects_the_users_of_the_binary(self) -> None:
        plan = plan_of("node/cli/src/lib.rs")
        self.assertLessEqual({"anser/cluster", "anser/smoke", "anser/releases"}, binaries_of(plan))
        self.assertLessEqual(SCRIPT_CHECKS, plan.checks)

    def test_simulator_selects_no_script(self) -> None:
        plan = plan_of("tests/sim/src/lib.rs")
        self.assertIn("anser-sim/scenarios", binaries_of(plan))
        self.assertNotIn("anser/smoke", binaries_of(plan))
        self.assertFalse(plan.checks & SCRIPT_CHECKS)

    def test_python_in_a_crate_selects_no_rust(self) -> None:
        plan = plan_of("tests/kit/processes.py")
        self.assertLessEqual(SCRIPT_CHECKS | {"python"}, plan.checks)
        self.assertFalse(plan.checks & {"clippy", "tests"})

    def test_clients_select_their_lints_and_tests_but_no_rust(self) -> None:
        lints = {
            "wire/python/src/anser/retries.py": "python",
            "wire/python/src/anser/py.typed": "python",
            "wire/javascript/src/retries.js": "javascript",
            "tests/clients/cart.js": "javascript",
        }
        for path, lint in lints.items():
            with self.subTest(path):
                self.assertLessEqual({lint, "clients"}, plan_of(path).checks)
                self.assertFalse(plan_of(path).checks & {"clippy", "tests"})

    def test_budgets_and_their_library_select_the_check_of_python(self) -> None:
        for path in ["benches/budgets/budgets.toml", "benches/budgets/preload.c"]:
            with self.subTest(path):
                self.assertIn("python", plan_of(path).checks)

    def test_files_select_the_tests_that_read_them(self) -> None:
        readers = {
            "actors/README.md": "anser/tidy",
            "deploy/helm/values.schema.json": "anser/releases",
            "node/console/index.html": "anser-node/anser_node",
            "node/docs/reference/redis-commands.md": "anser-resp/anser_resp",
            "tests/scenarios/quorum_write.txt": "anser-sim/scenarios",
        }
        for path, binary in readers.items():
            with self.subTest(path):
                self.assertIn(binary, binaries_of(plan_of(path)))

    def test_rules_name_what_exists(self) -> None:
        for prefix in [*DIRECTORIES, *GATEWAY_ONLY]:
            self.assertTrue((ROOT / prefix).is_dir(), prefix)
        for impact in DIRECTORIES.values():
            self.assertLessEqual(impact.checks, CHECKS)
            self.assertLessEqual(set(impact.test_binaries), BINARIES)


class Jobs(unittest.TestCase):
    def test_jobs_run_every_check_and_each_test_binary_once(self) -> None:
        plans = [for_job(job, WORKSPACE) for job in JOBS]
        self.assertEqual({check for plan in plans for check in plan.checks}, CHECKS)
        self.assertCountEqual([binary for plan in plans for binary in binaries_of(plan)], BINARIES)

    def test_workflow_has_every_job(self) -> None:
        workflow = (ROOT / ".github/workflows/ci.yml").read_text(encoding="utf-8")
        self.assertIn(f"job: [{', '.join(JOBS)}]", workflow)

    def test_script_has_the_same_checks(self) -> None:
        script = (ROOT / ".ci/run").read_text(encoding="utf-8")
        named = re.findall(r"\b(?:if|elif) wants ([a-z ]+);", script)
        self.assertEqual(set(" ".join(named).split()), CHECKS)


class Files(unittest.TestCase):
    def setUp(self) -> None:
        self.directory = Path(self.enterContext(tempfile.TemporaryDirectory()))

    def git(self, *arguments: str) -> None:
        options = ["-c", "user.name=Test", "-c", "user.email=test@example.com", "-c", "commit.gpgsign=false"]
        subprocess.run(["git", *options, *arguments], cwd=self.directory, check=True, capture_output=True)

    def test_changes_include_commits_moves_edits_and_new_files(self) -> None:
        self.git("init", "--initial-branch=main")
        for name in ["edited", "moved", "unchanged"]:
            (self.directory / name).write_text(name)
        self.git("add", ".")
        self.git("commit", "--message=base")
        self.git("branch", "topic")
        self.git("rm", "unchanged")
        self.git("commit", "--message=only on main")
        self.git("switch", "topic")
        self.git("mv", "moved", "new name")
        self.git("commit", "--message=move")
        (self.directory / "edited").write_text("")
        (self.directory / "untracked").write_text("")

        self.assertIsNone(merge_base(self.directory, "@{upstream}"))
        base = merge_base(self.directory, "main")
        assert base
        self.assertEqual(changed_files(self.directory, base), ["edited", "moved", "new name", "untracked"])

    def test_runner_skips_filters_or_runs_a_binary(self) -> None:
        plan = Plan(skipped_binaries=frozenset({"anser/properties"}), filters={"anser/cluster": ["a", "b"]})
        plan_file = self.directory / "plan"
        plan_file.write_text("".join(f"{line}\n" for line in plan.lines()))
        cases = [
            ("anser", "properties-0f", 0, "skipped anser/properties\n"),
            ("anser-model", "properties-1f", 3, "ran --quiet\n"),
            ("anser", "cluster-2f", 3, "ran --quiet a:: b::\n"),
            ("anser", "rust_out", 3, "ran --quiet\n"),
        ]
        for package, name, status, output in cases:
            with self.subTest(name):
                executable = self.directory / name
                executable.write_text('#!/bin/sh\necho ran "$@"\nexit 3\n')
                executable.chmod(0o755)
                command = [str(ROOT / ".ci/run-test"), str(plan_file), str(executable), "--quiet"]
                environment = os.environ | {"CARGO_PKG_NAME": package}
                result = subprocess.run(command, env=environment, capture_output=True, text=True)
                self.assertEqual((result.returncode, result.stdout), (status, output))
