//! The requests and outcomes of the transaction driver.

use super::*;
use crate::consensus::limits::COMMAND_BYTES_MAX;
use anser_model::types::operation::{Condition, Expiry, ImageDigest, Rejection, Value};

const WRITE: Command = Command::Increment { by: 1 };

fn driver() -> TransactionDriver<()> {
    TransactionDriver::new(RequestId { writer: 1, seq: 1 }, Hlc(1), 100)
}

fn on(keys: &str, command: Command) -> Vec<(Key, Command)> {
    keys.split(' ').map(|key| (Key::new(key.to_owned()).unwrap(), command.clone())).collect()
}

fn put(bytes: usize) -> Command {
    Command::Put {
        value: Value::Bytes(vec![0; bytes].into()),
        expiry: Expiry::Never,
        condition: Condition::None,
    }
}

fn parts(driver: &mut TransactionDriver<()>) -> Vec<Part> {
    let Step::Send(parts) = driver.step() else { panic!("{driver:?}") };
    parts
}

fn step_of(part: &Part) -> &TransactionCommand {
    let Command::Transaction(step) = &part.commands[0] else { panic!("{part:?}") };
    step
}

fn keys(count: usize, width: usize) -> String {
    (0..count).map(|n| format!("{n:0width$}")).collect::<Vec<_>>().join(" ")
}

/// Answers every command with its key. Returns the keys of each `Send`, and the step after them.
fn serve(driver: &mut TransactionDriver<()>) -> (String, Step<()>) {
    let mut sent = Vec::new();
    loop {
        let step = driver.step();
        let Step::Send(parts) = step else { return (sent.join(" "), step) };
        sent.push(parts.iter().map(|part| part.key.to_string()).collect::<String>());
        let replies = |part: Part| {
            let is_commit = matches!(step_of(&part), TransactionCommand::Commit { .. });
            let mut replies = vec![Reply::Bytes(part.key.into()); part.commands.len()];
            replies[0] = if is_commit { Reply::Committed } else { Reply::Done };
            Ok(replies)
        };
        driver.record(parts.into_iter().map(replies).collect());
    }
}

#[test]
fn least_key_is_staged_alone_and_replies_keep_their_order() {
    let mut driver = driver();
    driver.stage(on("c a b c", Command::Get));
    let replies = ["c", "a", "b", "c"].map(|key| Reply::Bytes(key.into()));
    assert_eq!(serve(&mut driver), ("a bc".into(), Step::Staged(replies.into())));
    driver.stage(on("a b b", put(60)));
    assert_eq!(serve(&mut driver).0, "ab b");
    driver.stage(on(&["a"; 256].join(" "), WRITE));
    assert_eq!(serve(&mut driver).0, "a a");
}

#[test]
fn only_an_aborted_commit_restarts_and_an_unknown_one_releases_nothing() {
    let error = |maybe_applied| Err(PartError { error: (), maybe_applied });
    for (command, result, released, ending) in [
        (WRITE, Ok(vec![Reply::Committed]), "", RunEnding::Committed),
        (WRITE, Ok(vec![Reply::Aborted]), "ab", RunEnding::Conflict),
        (WRITE, error(false), "ab", RunEnding::Failed(())),
        (WRITE, error(true), "", RunEnding::Unknown(())),
        (Command::Get, error(true), "", RunEnding::Failed(())),
    ] {
        let mut driver = driver();
        driver.stage(on("a b", command));
        serve(&mut driver);
        driver.commit(Vec::new());
        parts(&mut driver);
        driver.record(vec![result]);
        driver.cancel();
        assert_eq!(serve(&mut driver), (released.into(), Step::Ended(ending.clone())));
        assert_eq!(driver.restart(0.5).is_some(), ending == RunEnding::Conflict);
    }
}

#[test]
fn abandoned_run_restarts_with_its_age_a_new_id_and_a_longer_lease() {
    let mut driver = driver();
    let claims = [(); 7].map(|()| {
        driver.stage(on("a", WRITE));
        let Command::Transaction(step) = parts(&mut driver).remove(0).commands.remove(0) else { panic!() };
        let TransactionCommand::Stage { claim, is_first: true } = *step else { panic!() };
        driver.commit(Vec::new());
        assert_eq!(serve(&mut driver), ("a".into(), Step::Ended(RunEnding::Conflict)));
        driver.restart(0.0).unwrap();
        claim
    });
    assert!(claims.windows(2).all(|pair| pair[0].id != pair[1].id && pair[0].age == pair[1].age));
    assert_eq!(claims.map(|claim| claim.lease_ms), [250, 500, 1000, 2000, 4000, 5000, 5000]);
}

#[test]
fn exceeded_limit_releases_the_keys() {
    for (commands, limit) in [
        (on(&keys(4096, 1), WRITE), TransactionLimit::Keys(4096)),
        (on(&keys(256, 1024), WRITE), TransactionLimit::KeyBytes(256 << 10)),
        (on("b", put(COMMAND_BYTES_MAX)), TransactionLimit::CommandBytes),
    ] {
        let mut fitting = driver();
        fitting.stage(commands.clone());
        assert!(matches!(serve(&mut fitting).1, Step::Staged(_)));
        let mut driver = driver();
        driver.stage(on("a", put(1)));
        serve(&mut driver);
        driver.stage(commands);
        assert_eq!(serve(&mut driver), ("a".into(), Step::Ended(RunEnding::TooLarge(limit))));
    }
}

#[test]
fn unconfirmed_stage_may_restart_unlike_a_refused_one() {
    for maybe_applied in [false, true] {
        let mut driver = driver();
        driver.stage(on("a", WRITE));
        parts(&mut driver);
        driver.record(vec![Err(PartError { error: (), maybe_applied })]);
        let released = if maybe_applied { "a" } else { "" };
        assert_eq!(serve(&mut driver), (released.into(), Step::Ended(RunEnding::Failed(()))));
        assert_eq!(driver.restart(0.0).is_some(), maybe_applied);
    }
}

#[test]
fn refused_later_stage_releases_the_primary() {
    let mut driver = driver();
    driver.stage(on("a", WRITE));
    serve(&mut driver);
    driver.stage(on("a", WRITE));
    parts(&mut driver);
    driver.record(vec![Err(PartError { error: (), maybe_applied: false })]);
    assert_eq!(serve(&mut driver).0, "a");
}

#[test]
fn commit_carries_the_writes_of_the_primary_if_they_fit() {
    for (writes, sent) in [(on("a", WRITE), "a"), (on("a b", WRITE), "b a"), (on("a a", put(60)), "a a a")] {
        let mut driver = driver();
        driver.stage(on("a", Command::Get));
        serve(&mut driver);
        driver.commit(writes);
        assert_eq!(serve(&mut driver), (sent.into(), Step::Ended(RunEnding::Committed)));
    }
}

#[test]
fn rejected_last_write_aborts_the_run() {
    let rejected = Reply::Rejected(Rejection::WrongType);
    for (key, replies) in [("a", [rejected.clone(), Reply::Skipped]), ("b", [Reply::Done, rejected])] {
        let mut driver = driver();
        driver.stage(on("a b", Command::Get));
        serve(&mut driver);
        driver.commit(on(key, WRITE));
        parts(&mut driver);
        driver.record(vec![Ok(replies.into())]);
        assert_eq!(serve(&mut driver), ("ab".into(), Step::Ended(RunEnding::Rejected(Rejection::WrongType))));
    }
}

#[test]
fn replacements_go_in_waves_with_a_longer_lease_and_compare_only_their_first_guess() {
    let guess = ImageDigest([1; 16]);
    let replacement = |(key, write)| DraftReplacement { key, guess, writes: vec![write] };
    let mut driver = driver();
    driver.stage(on("a", Command::Get));
    serve(&mut driver);
    for expected in [Some(guess), None] {
        driver.replace(on(&keys(300, 1), WRITE).into_iter().map(replacement).collect());
        let wave = parts(&mut driver);
        let TransactionCommand::Replace { claim, guess } = step_of(&wave[0]) else { panic!() };
        assert_eq!((wave.len(), claim.lease_ms, *guess), (128, 500, expected));
        driver.record(vec![Ok(vec![Reply::Done, Reply::Skipped]); 128]);
        assert_eq!(serve(&mut driver).1, Step::Staged(vec![Reply::Done; 300]));
    }
}

#[test]
fn step_takes_no_further_request_once_it_has_8_mib() {
    let mut driver = driver();
    driver.stage(on("a b c d e f", put(3 << 20)));
    assert_eq!(serve(&mut driver).0, "a bcd ef");
    let replacement =
        |(key, write)| DraftReplacement { key, guess: ImageDigest([1; 16]), writes: vec![write] };
    driver.replace(on("g h i", put(5 << 20)).into_iter().map(replacement).collect());
    assert_eq!(serve(&mut driver).0, "gh i");
}

#[test]
fn run_with_scripts_locks_65_536_keys() {
    for (count, ending) in
        [(65_536, RunEnding::Committed), (65_537, RunEnding::TooLarge(TransactionLimit::Keys(65_536)))]
    {
        let mut driver = driver();
        driver.set_key_limits(KeyLimits::SCRIPT);
        driver.commit(on(&keys(count, 1), WRITE));
        assert_eq!(serve(&mut driver).1, Step::Ended(ending));
    }
}
