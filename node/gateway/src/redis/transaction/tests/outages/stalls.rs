//! Commands that are running when their node stalls (I-365). An outage stands for the time that passes.

use super::{HANDSHAKE, Onset, is_error, run, send};
use anser_resp::Frame;
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::time::sleep;

const STALL: Duration = Duration::from_secs(12);

/// Commands that each add one item to the list `done`, with their number of replies.
const WRITES: [(&str, usize); 5] = [
    ("RPUSH done job\n", 1),
    ("RENAME waiting done\n", 1),
    ("RPOPLPUSH waiting done\n", 1),
    ("BRPOPLPUSH waiting done 0\n", 1),
    ("MULTI\nSET state done\nRPUSH done job\nEXEC\n", 4),
];

#[test]
fn running_write_outlasts_a_brief_stall_and_takes_effect_once() {
    // These replicas never resolve the lock of a transaction whose reply they have lost.
    let [push, ..] = WRITES;
    for (onset, writes) in [(Onset::LostRequest, &WRITES[..]), (Onset::LostReply, &[push])] {
        for &(input, replies) in writes {
            run(async |client, other, outage| {
                client.run(HANDSHAKE).await;
                client.run("RPUSH waiting job").await;
                outage.begin(onset, STALL.as_secs());
                send(client, input).await;
                sleep(Duration::from_millis(1)).await;
                client.fake.stall(STALL);
                for _ in 0..replies {
                    let reply = client.read().await;
                    assert!(!reply.is_error(), "{input}: {reply:?}");
                }
                assert_eq!(other.run("LLEN done").await, Frame::Integer(1), "{input}");
            });
        }
    }
}

#[test]
fn running_write_is_not_repeated_for_a_client_that_has_left() {
    for (input, _) in WRITES {
        run(async |client, other, outage| {
            client.run(HANDSHAKE).await;
            client.run("RPUSH waiting job").await;
            outage.begin(Onset::LostRequest, STALL.as_secs());
            send(client, input).await;
            sleep(Duration::from_millis(1)).await;
            client.stream.shutdown().await.unwrap();
            client.fake.stall(STALL);
            sleep(2 * STALL).await;
            assert_eq!(other.run("LLEN done").await, Frame::Integer(0), "{input}");
        });
    }
}

#[test]
fn running_write_is_not_repeated_for_a_library_that_gives_up_silently() {
    run(async |client, other, outage| {
        client.run("CLIENT SETINFO LIB-NAME SE.Redis").await;
        client.run("RPUSH waiting job").await;
        outage.begin(Onset::LostRequest, STALL.as_secs());
        send(client, "RENAME waiting done\n").await;
        sleep(Duration::from_millis(1)).await;
        client.fake.stall(STALL);
        sleep(2 * STALL).await;
        assert!(client.read().await.is_error());
        assert_eq!(other.run("LLEN done").await, Frame::Integer(0));
    });
}

#[test]
fn blocked_client_outlasts_a_brief_stall() {
    run(async |worker, other, outage| {
        worker.run(HANDSHAKE).await;
        send(worker, "BLPOP waiting 0\n").await;
        sleep(Duration::from_secs(1)).await;
        outage.begin(Onset::LostRequest, STALL.as_secs());
        worker.fake.stall(STALL);
        sleep(2 * STALL).await;
        other.run("RPUSH waiting job").await;
        assert_eq!(worker.read().await, Frame::Array(vec![Frame::bulk("waiting"), Frame::bulk("job")]));
    });
}

#[test]
fn running_read_outlasts_only_a_brief_stall() {
    let table =
        [("GET state\n", STALL, false), ("WATCH state\n", STALL, false), ("GET state\n", 3 * STALL, true)];
    for (input, stall, fails) in table {
        run(async |client, _, outage| {
            client.run(HANDSHAKE).await;
            outage.begin(Onset::LostRequest, STALL.as_secs());
            send(client, input).await;
            sleep(Duration::from_millis(1)).await;
            client.fake.stall(stall);
            assert_eq!(is_error(&client.read().await, ""), fails, "{input} {stall:?}");
        });
    }
}
