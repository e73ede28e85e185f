//! The requests and outcomes of the transaction driver.

use super::*;
use anser_model::operation::{Condition, Expiry, Value};

const WRITE: Command = Command::Increment { by: 1 };

fn driver() -> Driver<()> {
    Driver::new(RequestId { writer: 1, seq: 1 }, Hlc(1), 100)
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

fn parts(driver: &mut Driver<()>) -> Vec<Part> {
    let Step::Send(parts) = driver.step() else { panic!("{driver:?}") };
    parts
}

/// Answers every command with its key. Returns the keys of each `Send`, and the step after them.
fn serve(driver: &mut Driver<()>) -> (String, Step<()>) {
    let mut sent = Vec::new();
    loop {
        let step = driver.step();
        let Step::Send(parts) = step else { return (sent.join(" "), step) };
        sent.push(parts.iter().map(|part| part.key.to_string()).collect::<String>());
        let replies = |part: Part| {
            let mut replies = vec![Reply::Bytes(part.key.into()); part.commands.len()];
            replies[0] = Reply::Done;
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
        (WRITE, Ok(vec![Reply::Committed]), "", Ending::Committed),
        (WRITE, Ok(vec![Reply::Aborted]), "ab", Ending::Conflict),
        (WRITE, error(false), "ab", Ending::Failed(())),
        (WRITE, error(true), "", Ending::Unknown(())),
        (Command::Get, error(true), "", Ending::Failed(())),
    ] {
        let mut driver = driver();
        driver.stage(on("a b", command));
        serve(&mut driver);
        driver.commit();
        parts(&mut driver);
        driver.record(vec![result]);
        driver.cancel();
        assert_eq!(serve(&mut driver), (released.into(), Step::Ended(ending.clone())));
        assert_eq!(driver.restart(0.5).is_some(), ending == Ending::Conflict);
    }
}

#[test]
fn abandoned_run_restarts_with_its_age_a_new_id_and_a_longer_lease() {
    let mut driver = driver();
    let claims = [(); 7].map(|()| {
        driver.stage(on("a", WRITE));
        let Command::Transaction(step) = parts(&mut driver).remove(0).commands.remove(0) else { panic!() };
        let TransactionCommand::Stage { claim, is_first: true } = *step else { panic!() };
        driver.commit();
        assert_eq!(serve(&mut driver), ("a".into(), Step::Ended(Ending::Conflict)));
        driver.restart(0.0).unwrap();
        claim
    });
    assert!(claims.windows(2).all(|pair| pair[0].id != pair[1].id && pair[0].age == pair[1].age));
    assert_eq!(claims.map(|claim| claim.lease_ms), [250, 500, 1000, 2000, 4000, 5000, 5000]);
}

#[test]
fn exceeded_limit_releases_the_keys() {
    let keys = |count, width| (0..count).map(|n| format!("{n:0width$}")).collect::<Vec<_>>().join(" ");
    for (commands, limit) in [
        (on(&keys(256, 1), WRITE), Limit::Keys),
        (on(&keys(64, 1024), WRITE), Limit::KeyBytes),
        (on("b", put(COMMAND_BYTES_MAX)), Limit::CommandBytes),
    ] {
        let mut fitting = driver();
        fitting.stage(commands.clone());
        assert!(matches!(serve(&mut fitting).1, Step::Staged(_)));
        let mut driver = driver();
        driver.stage(on("a", put(1)));
        serve(&mut driver);
        driver.stage(commands);
        assert_eq!(serve(&mut driver), ("a".into(), Step::Ended(Ending::TooLarge(limit))));
    }
}

#[test]
fn unconfirmed_stage_may_restart_unlike_a_refused_one() {
    for maybe_applied in [false, true] {
        let mut driver = driver();
        driver.stage(on("a", WRITE));
        parts(&mut driver);
        driver.record(vec![Err(PartError { error: (), maybe_applied })]);
        assert_eq!(serve(&mut driver), ("a".into(), Step::Ended(Ending::Failed(()))));
        assert_eq!(driver.restart(0.0).is_some(), maybe_applied);
    }
}
