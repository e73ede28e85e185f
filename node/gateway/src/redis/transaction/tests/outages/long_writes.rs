//! Tests of a `DEL`, `UNLINK` or `MSET` with more keys than the window, which an outage interrupts.

use super::*;

const KEYS: i64 = 1100;

/// Sends a command on all keys, and begins an outage once it has written the first ones.
async fn interrupt(worker: &mut Client<'_>, outage: &Outage, name: &str, onset: Onset) {
    let value = if name == "MSET" { " new" } else { "" };
    let arguments: String = (0..KEYS).map(|key| format!(" {key}{value}")).collect();
    worker.fake.delay.set(Duration::from_millis(10));
    send(worker, &format!("{name}{arguments}\n")).await;
    sleep(Duration::from_millis(35)).await;
    outage.begin(onset, 20);
}

/// The number of keys that exist.
async fn count(client: &mut Client<'_>) -> Frame {
    let keys: String = (0..KEYS).map(|key| format!(" {key}")).collect();
    client.run(&format!("EXISTS{keys}")).await
}

#[test]
fn long_write_outwaits_an_outage_and_counts_its_parts_in_doubt() {
    for (onset, name) in [(Onset::Refusal, "DEL"), (Onset::LostRequest, "UNLINK"), (Onset::LostReply, "DEL")]
    {
        run(async |worker, other, outage| {
            interrupt(worker, outage, "MSET", onset).await;
            assert_eq!(worker.read().await, Frame::OK);
            interrupt(worker, outage, name, onset).await;
            assert_eq!(worker.read().await, Frame::Integer(KEYS));
            assert_eq!(count(other).await, Frame::Integer(0));
        });
    }
}

#[test]
fn long_write_is_not_repeated_after_its_client_has_left() {
    run(async |worker, other, outage| {
        interrupt(worker, outage, "MSET", Onset::LostRequest).await;
        sleep(Duration::from_secs(8)).await;
        worker.stream.shutdown().await.unwrap();
        assert!(is_error(&worker.read().await, "UNKNOWN"));
        assert!(matches!(*outage.health.borrow(), Health::DownUntil(end) if Instant::now() < end));
        sleep(Duration::from_secs(20)).await;
        assert!(matches!(count(other).await, Frame::Integer(1..KEYS)));
    });
}
