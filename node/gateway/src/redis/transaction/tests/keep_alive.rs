//! The client of a long block gets replies while it waits for that of `EXEC`.
//!
//! I-411: the deferred `QUEUED` replies of a block precede every later reply. A client that waits for them
//! gets them after a short pause.

use super::Client;
use super::threads::run;
use anser_resp::Frame;
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::time::{Instant, timeout};

const KEYS: usize = 2000;

async fn send_writes(client: &mut Client<'_>, keys: usize) {
    let writes: String = (0..keys).map(|key| format!("INCR {key}\r\n")).collect();
    client.stream.write_all(writes.as_bytes()).await.unwrap();
}

#[test]
fn client_of_a_slow_block_never_waits_long_for_its_next_reply() {
    run(async |[mut client, ..], _| {
        client.fake.delay.set(Duration::from_millis(400));
        client.run("MULTI").await;
        send_writes(&mut client, KEYS).await;
        client.stream.write_all(b"EXEC\r\nPING\r\n").await.unwrap();
        let began = Instant::now();
        let mut next = async || timeout(Duration::from_secs(1), client.read()).await.unwrap();
        for _ in 0..KEYS {
            assert_eq!(next().await, Frame::status("QUEUED"));
        }
        assert!(next().await == Frame::Array(vec![Frame::Integer(1); KEYS]));
        assert_eq!(next().await, Frame::status("PONG"));
        assert!(began.elapsed() > Duration::from_secs(5));
    });
}

#[test]
fn client_that_waits_for_its_queued_replies_is_delayed_only_briefly() {
    for (window, delay_max) in [(1, 0), (100, 1)] {
        run(async |[mut client, ..], _| {
            client.run("MULTI").await;
            let began = Instant::now();
            for _ in 0..KEYS / window {
                send_writes(&mut client, window).await;
                for _ in 0..window {
                    assert_eq!(client.read().await, Frame::status("QUEUED"));
                }
            }
            assert!(began.elapsed() <= Duration::from_millis(1100 * delay_max), "{:?}", began.elapsed());
        });
    }
}

#[test]
fn client_that_closes_its_sending_side_within_a_block_gets_all_replies() {
    run(async |[mut client, ..], _| {
        client.run("MULTI").await;
        send_writes(&mut client, KEYS).await;
        client.stream.shutdown().await.unwrap();
        for _ in 0..KEYS {
            assert_eq!(client.read().await, Frame::status("QUEUED"));
        }
    });
}
