//! The commands that make a host a worker although it never sends a blocking pop.

use super::super::super::{Request, eval};
use super::super::{HANDSHAKE, Onset, dramatiq, is_error, remaining_output, request, run, send};
use anser_resp::Frame;
use std::time::Duration;
use tokio::time::{Instant, sleep};

fn script_on(key: &str) -> Request {
    eval("return 1", &format!("2 bull:mail:wait {key}"))
}

#[test]
fn host_of_a_consumer_outwaits_an_outage_and_that_of_a_producer_does_not() {
    for (command, waits) in [
        (dramatiq::call("fetch", "10"), true),
        (dramatiq::call("enqueue", "new"), false),
        (request("RPOP huey.redis.app"), true),
        (request("LPUSH huey.redis.app new"), false),
        (script_on("bull:mail:stalled"), true),
        (script_on("bull:mail:marker"), false),
        (request("XREADGROUP GROUP group worker STREAMS events >"), true),
        (request("XREAD STREAMS events 0"), false),
    ] {
        run(async |consumer, pooled, outage| {
            consumer.run(HANDSHAKE).await;
            pooled.run(HANDSHAKE).await;
            pooled.run("XGROUP CREATE events group 0 MKSTREAM").await;
            // Virtual time would jump to the next timeout whenever a script runs on its thread.
            tokio::time::resume();
            assert!(!consumer.call(command.clone()).await.is_error(), "{command:?}");
            tokio::time::pause();
            // The job runs for longer than a closed connection is remembered.
            sleep(Duration::from_secs(160)).await;
            outage.begin(Onset::Refusal, 100);
            assert_eq!(!pooled.run("WATCH counter").await.is_error(), waits, "{command:?}");
        });
    }
}

#[test]
fn poll_of_huey_fails_at_the_usual_time() {
    run(async |consumer, _, outage| {
        consumer.run(HANDSHAKE).await;
        consumer.run("RPOP huey.redis.app").await;
        outage.begin(Onset::Refusal, 20);
        assert!(is_error(&consumer.run("RPOP huey.redis.app").await, "NOREPLICAS"));
    });
}

#[test]
fn acknowledgement_of_an_entry_outwaits_an_outage_on_any_connection() {
    for onset in [Onset::Refusal, Onset::LostReply] {
        run(async |consumer, pooled, outage| {
            consumer.run(HANDSHAKE).await;
            pooled.run(HANDSHAKE).await;
            pooled.run("XGROUP CREATE events group 0 MKSTREAM").await;
            pooled.run("XADD events 1-1 job a").await;
            consumer.run("XREADGROUP GROUP group worker STREAMS events >").await;
            outage.begin(onset, 100);
            assert_eq!(pooled.run("XACK events group 1-1").await, Frame::Integer(1));
        });
    }
}

#[test]
fn read_of_a_group_outwaits_an_outage_and_delivers_its_entry_once() {
    for blocking in [" BLOCK 2000", ""] {
        for onset in [Onset::Refusal, Onset::LostRequest, Onset::LostReply] {
            run(async |consumer, _, outage| {
                for line in [HANDSHAKE, "XGROUP CREATE events group 0 MKSTREAM", "XADD events 1-1 job a"] {
                    consumer.run(line).await;
                }
                let read = format!("XREADGROUP GROUP group worker{blocking} STREAMS events >");
                outage.begin(onset, 200);
                let reply = consumer.run(&read).await;
                assert!(!reply.is_error() && reply != Frame::Null, "{read}: {reply:?}");
                assert_eq!(consumer.run(&read).await, Frame::Null, "{read}");
            });
        }
    }
}

#[test]
fn only_the_blocked_read_of_a_worker_survives_an_outage() {
    for (greeting, read, waits) in [
        (HANDSHAKE, "XREADGROUP GROUP group worker", true),
        ("PING", "XREADGROUP GROUP group worker", false),
        (HANDSHAKE, "XREAD", false),
    ] {
        run(async |consumer, _, outage| {
            for line in [greeting, "XGROUP CREATE events group 0 MKSTREAM", "BRPOP empty 1"] {
                consumer.run(line).await;
            }
            let position = if read == "XREAD" { "0" } else { ">" };
            send(consumer, &format!("{read} BLOCK 60000 STREAMS events {position}\r\nQUIT\r\n")).await;
            sleep(Duration::from_secs(1)).await;
            outage.begin(Onset::Refusal, 100);
            let started = Instant::now();
            let output = remaining_output(consumer).await;
            assert_eq!(output.starts_with("*-1"), waits, "{greeting}, {read}: {output}");
            // Its own timeout has passed meanwhile.
            assert!(started.elapsed() < Duration::from_secs(110), "{:?}", started.elapsed());
        });
    }
}

#[test]
fn write_to_a_stream_outwaits_an_outage_on_any_connection_and_runs_once() {
    for (line, length) in [
        ("XADD events * job successor", 2),
        ("XAUTOCLAIM events group other 0 0", 1),
        ("XDEL events 1-1", 0),
        ("XGROUP CREATE events second 0", 1),
    ] {
        for onset in [Onset::Refusal, Onset::LostRequest, Onset::LostReply] {
            run(async |consumer, pooled, outage| {
                for line in [HANDSHAKE, "XGROUP CREATE events group 0 MKSTREAM", "XADD events 1-1 job a"] {
                    pooled.run(line).await;
                }
                consumer.run(HANDSHAKE).await;
                consumer.run("XREADGROUP GROUP group worker STREAMS events >").await;
                outage.begin(onset, 200);
                let reply = pooled.run(line).await;
                assert!(!reply.is_error(), "{line}: {reply:?}");
                assert_eq!(pooled.run("XLEN events").await, Frame::Integer(length), "{line}");
            });
        }
    }
}
