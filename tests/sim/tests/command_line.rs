//! Tests the simulator's command line: arguments, exit statuses, failure lines, JSON output, and determinism
//! across processes.
#![allow(clippy::expect_used)] // Clippy allows it only inside test functions.

use serde_json::Value;
use std::process::{Command, Output};

/// The directory for the logs of failing seeds.
const LOGS: &str = env!("CARGO_TARGET_TMPDIR");
/// The most seeds that are searched for a failure on lying disks.
const LYING_SEEDS_MAX: u32 = 10;

fn sim(line: &str) -> Output {
    let args = line.split_whitespace().chain(["--logs", LOGS]);
    Command::new(env!("CARGO_BIN_EXE_anser-sim")).args(args).output().expect("the simulator starts")
}

fn stdout(output: &Output) -> String {
    String::from_utf8(output.stdout.clone()).expect("text")
}

#[test]
fn invalid_arguments_exit_with_2() {
    for line in ["", "--seeds 4..4", "1 --profile none", "1 --none"] {
        let output = sim(line);
        assert_eq!(output.status.code(), Some(2), "{line:?}");
        assert!(!output.stderr.is_empty() && output.stdout.is_empty(), "{line:?}");
    }
}

#[test]
fn passing_seeds_exit_with_0_and_are_counted_in_json() {
    let output = sim("--seeds 3..5 --faults-ms 300 --profile faults --json");
    assert_eq!(output.status.code(), Some(0));
    let document: Value = serde_json::from_slice(&output.stdout).expect("one document");
    assert_eq!((&document["seeds"], &document["failed"]), (&2.into(), &Vec::<Value>::new().into()));
    for number in ["virtual_seconds", "seconds", "events"] {
        assert!(document[number].as_f64().is_some_and(|number| number > 0.0), "{number}");
    }
    assert!(document["checks"]["acks_are_durable"].as_u64().is_some_and(|count| count > 0));
    assert!(document["faults"]["crash"].is_u64() && document["never"].is_array());
}

#[test]
fn missing_situation_fails_require_coverage() {
    let output = sim("3 --faults-ms 100 --profile calm --require-coverage");
    assert_eq!(output.status.code(), Some(1));
    assert!(stdout(&output).contains("never occurred: "));
}

#[test]
fn failing_seed_prints_a_replay_command_that_fails_identically() {
    // Each change of the protocol gives a seed another run, in which the lie may have no effect.
    let (seed, output) = (0..LYING_SEEDS_MAX)
        .map(|seed| (seed, sim(&format!("{seed} --profile disks --lying-disks --shrink"))))
        .find(|(_, output)| !output.status.success())
        .expect("a failing seed");
    assert_eq!(output.status.code(), Some(1));
    let prefix = format!("seed {seed} profile disks: ");
    let output_text = stdout(&output);
    let lines: Vec<&str> = output_text.lines().filter(|line| line.starts_with(&prefix)).collect();
    let [line] = lines.as_slice() else { panic!("one line: {output_text}") };
    let invariant = line.split_whitespace().nth(4).expect("an invariant");
    assert!(line.contains(" violated at ") && line.contains("--lying-disks"), "{line}");
    let (_, log) = line.rsplit_once("; log: ").expect("a log");
    assert!(std::fs::read_to_string(log).expect("its log").contains("VIOLATION"), "{log}");
    let (_, replay) = line.split_once("replay: cargo sim ").expect("a command");
    let (replay, _) = replay.split_once(';').expect("its end");
    let again = sim(replay);
    assert_eq!(again.status.code(), Some(1), "{replay}");
    assert!(stdout(&again).contains(&format!("{prefix}{invariant} violated at ")), "{replay}");
}

#[test]
fn hash_is_equal_across_processes_and_repeats() {
    let hash = |line: &str| stdout(&sim(line)).lines().next().map(str::to_owned).expect("a hash");
    let first = hash("7 --hash --faults-ms 300");
    assert!(first.starts_with("seed 7 profile faults hash "), "{first}");
    assert_eq!(first, hash("7 --hash --faults-ms 300"));
    let repeated = sim("7 --hash --faults-ms 300 --repeat 10");
    assert_eq!(repeated.status.code(), Some(0));
    assert_eq!(stdout(&repeated).lines().next(), Some(first.as_str()));
}

#[test]
fn log_omits_a_skipped_fault() {
    let log = stdout(&sim("7 --faults-ms 2000 --log"));
    assert!(log.contains(" fault 0: ") && log.contains(" -> node "));
    let without = stdout(&sim("7 --faults-ms 2000 --log --skip 0"));
    assert!(!without.contains(" fault 0: ") && without.contains(" -> node "));
}
