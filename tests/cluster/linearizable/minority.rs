//! Without a majority, every read and write ends with an error within its timeout, even on a node that still
//! considers itself the owner of a key.

use super::nodes::Nodes;
use super::recorder::{History, Interface, Recorder};
use anser_sim::linearizability::{CheckedCommand, CheckedOutcome, CheckedReply, Condition};
use anser_testkit::{SOON, Signal, block_on};
use std::time::Duration;
use tokio::task::JoinSet;

/// Each node proposes for a third of the keys. The chance that one has none of these is below 10^-8.
const KEYS: u64 = 48;
const TIMEOUT: Duration = Duration::from_secs(1);
/// Allowance for a busy machine, beyond the timeout.
const LATE_MAX: Duration = Duration::from_secs(3);

fn put(value: i64, condition: Condition) -> CheckedCommand {
    CheckedCommand::Put { value, condition, expires: false }
}

/// Runs the operations concurrently, each with this timeout.
async fn run_all(
    client: &Recorder,
    timeout: Duration,
    operations: impl Iterator<Item = (u64, CheckedCommand)>,
) -> History {
    let mut tasks = JoinSet::new();
    for (key, command) in operations {
        let mut recorder = client.fork(timeout);
        tasks.spawn(async move {
            let outcome = tokio::time::timeout(timeout + LATE_MAX, recorder.run(key, command)).await;
            assert!(outcome.is_ok(), "key {key}, {command:?} outlasted its timeout");
            recorder.history
        });
    }
    let mut history = History::default();
    tasks.join_all().await.into_iter().for_each(|one| history.merge(one));
    history
}

/// Runs a command on every key, and asserts that each gets a reply.
async fn on_every_key(client: &Recorder, command: CheckedCommand) -> History {
    let history = run_all(client, SOON, (0..KEYS).map(|key| (key, command))).await;
    assert!(history.errors.is_empty(), "{command:?}: {:?}", history.errors);
    history
}

#[test]
fn former_owner_without_a_majority_answers_no_request() {
    let mut nodes = Nodes::start(3, 0);
    let profile = nodes.profile();
    // Each phase has new clients, which know nothing of the earlier outages.
    let connect = |interface| Recorder::connect(profile.clone(), interface, SOON);
    block_on(async {
        let mut history = on_every_key(&connect(Interface::Execute).await, put(1, Condition::None)).await;
        // Each would get a reply from the first value alone: a stale read, a failed condition, or a write.
        let mut operations = Vec::new();
        for event in &history.events {
            let CheckedOutcome::Replied { reply: CheckedReply::Written { revision }, .. } = event.outcome
            else {
                panic!("{event:?}");
            };
            let commands =
                [CheckedCommand::Get, put(3, Condition::Absent), put(4, Condition::Revision(revision))];
            operations.extend(commands.map(|command| (event.key, command)));
        }
        let plain_operations =
            (0..KEYS).flat_map(|key| [(key, CheckedCommand::Get), (key, put(5, Condition::None))]);

        // A pause keeps the node's belief that it owns its keys, unless the new proposers' messages wait in
        // its socket. Nobody sends to a dead node.
        nodes.signal(1, Signal::STOP);
        nodes.wait_state(1, "dead");
        history.merge(on_every_key(&connect(Interface::Execute).await, put(2, Condition::None)).await);
        nodes.kill(2);
        nodes.kill(3);
        nodes.signal(1, Signal::CONT);
        let client = connect(Interface::Execute).await;
        let plain = connect(Interface::Plain).await;
        let (mut refused, more) = tokio::join!(
            run_all(&client, TIMEOUT, operations.into_iter()),
            run_all(&plain, TIMEOUT, plain_operations)
        );
        refused.merge(more);
        let answered =
            refused.events.iter().find(|event| matches!(event.outcome, CheckedOutcome::Replied { .. }));
        assert_eq!(answered, None);
        assert!(nodes.metric("anser_quorum_shortfalls_total") > 0.0, "no request reached the remaining node");
        history.merge(refused);

        nodes.run(2);
        // A client gives up early if the nodes still report too few replicas.
        nodes.wait_node_ready(2);
        (1..=2).for_each(|node| nodes.wait_state(node, "alive"));
        history.merge(on_every_key(&client, CheckedCommand::Get).await);
        history.assert_linearizable();
    });
    nodes.assert_no_panics();
}
