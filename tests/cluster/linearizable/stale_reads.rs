//! The checker rejects a real history of an available keyspace that is read at level `one`.

use super::nodes::Nodes;
use super::recorder::now;
use anser_client::{Client, KeyspaceHandle, Level};
use anser_sim::linearizability::{
    CheckedCommand, CheckedOutcome, CheckedReply, Condition, Event, Verdict, check,
};
use anser_testkit::{SOON, block_on};

/// An available keyspace has no revisions. With one sequential writer, ascending values can stand for them.
async fn put(keyspace: &KeyspaceHandle, value: i64, level: Level) -> Event {
    let command = CheckedCommand::Put { value, condition: Condition::None, expires: false };
    let invoked = now();
    keyspace.put("key", value.to_string()).level(level).await.unwrap();
    let reply = CheckedReply::Written { revision: value.unsigned_abs() };
    Event { key: 0, command, invoked, outcome: CheckedOutcome::Replied { at: now(), reply } }
}

async fn get(keyspace: &KeyspaceHandle) -> Event {
    let invoked = now();
    let text = keyspace.get("key").level(Level::Count(1)).await.unwrap().unwrap();
    let value: i64 = String::from_utf8_lossy(&text).parse().unwrap();
    let reply = CheckedReply::Value { value, revision: value.unsigned_abs() };
    Event {
        key: 0,
        command: CheckedCommand::Get,
        invoked,
        outcome: CheckedOutcome::Replied { at: now(), reply },
    }
}

#[test]
fn history_of_an_available_keyspace_read_at_level_one_is_rejected() {
    let mut nodes = Nodes::start(3, 0);
    let profile = nodes.profile();
    let connect =
        async || Client::connect(profile.clone()).await.unwrap().keyspace("default").with_timeout(SOON);
    let mut history = block_on(async {
        let keyspace = connect().await;
        let mut history = vec![put(&keyspace, 1, Level::All).await, get(&keyspace).await];
        nodes.kill(3);
        history.push(put(&keyspace, 2, Level::Quorum).await);
        history.push(get(&keyspace).await);
        history
    });
    assert_eq!(check(&history), Verdict::Linearizable);

    // The node that missed the second write returns when no node can repair it.
    nodes.kill(1);
    nodes.kill(2);
    nodes.run(3);
    nodes.wait_node_ready(3);
    let stale = block_on(async { get(&connect().await).await });
    history.push(stale);
    let verdict = check(&history);
    println!("{verdict}");
    assert!(matches!(verdict, Verdict::NotLinearizable(finding) if finding.events.contains(&stale)));
}
