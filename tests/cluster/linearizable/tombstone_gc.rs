//! Tombstone GC removes the deleted and expired registers, keeps the live ones, and lets no revision recur.

use super::nodes::Nodes;
use super::recorder::{Interface, Recorder};
use anser_sim::linearizability::{CheckedCommand, CheckedReply, Condition};
use anser_testkit::{SOON, block_on};
use std::time::{Duration, Instant};

/// The number of keys of each kind.
const KEYS: u64 = 200;
/// An expired value waits twice: until GC turns it into a tombstone, and until that is old enough.
const COLLECTED_WITHIN: Duration = Duration::from_secs(600);
const POLL_INTERVAL: Duration = Duration::from_secs(5);

#[test]
#[ignore = "takes minutes: tombstones are kept while clients may still retry"]
fn deleted_and_expired_registers_are_collected() {
    let mut nodes = Nodes::start(3, 0);
    let put = |condition, expires| CheckedCommand::Put { value: 1, condition, expires };
    let [live, deleted, expired, refused] = [0, 1, 2, 3].map(|kind| kind * KEYS..(kind + 1) * KEYS);
    block_on(async {
        let mut client = Recorder::connect(nodes.profile(), Interface::Execute, SOON).await;
        for key in live.chain(deleted.clone()) {
            client.reply(key, put(Condition::None, false)).await;
        }
        for key in expired {
            client.reply(key, put(Condition::None, true)).await;
        }
        // A failed condition is recorded too, so it leaves a tombstone for a key that never existed.
        for key in refused {
            client.reply(key, put(Condition::Present, false)).await;
        }
        nodes.kill(3);
        for key in deleted {
            client.reply(key, CheckedCommand::Delete { condition: Condition::None }).await;
        }
        nodes.run(3);
        nodes.wait_ready();

        let begun = Instant::now();
        let mut most = 0.0_f64;
        loop {
            let left = nodes.metric("anser_tombstones");
            most = most.max(left);
            // Three kinds of keys on three replicas.
            if left == 0.0 && most >= (9 * KEYS) as f64 {
                break;
            }
            assert!(begun.elapsed() < COLLECTED_WITHIN, "{left} of {most} tombstones are left");
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        println!("{most} tombstones were collected in {:.0?}", begun.elapsed());
        for key in 0..4 * KEYS {
            let reply = client.reply(key, put(Condition::Absent, false)).await;
            assert_eq!(matches!(reply, CheckedReply::Written { .. }), key >= KEYS, "key {key}: {reply:?}");
        }
        client.history.assert_linearizable();
    });
    nodes.assert_no_panics();
}
