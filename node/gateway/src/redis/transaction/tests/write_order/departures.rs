//! A large block that is moving jobs loses none merely because its client has timed out.

use super::super::threads::{Fault, run, run_with_faults};
use super::super::{Client, Request, request};
use super::{is_pledged, large_block, padding};
use anser_proto::client::Failure;
use anser_proto::consensus::limits::KEYS_MAX;
use anser_proto::consensus::register::ExecuteRequest;
use anser_resp::Frame;
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::time::{Instant, sleep, timeout};

const FAULTS: [fn() -> Fault; 2] =
    [|| Fault::Refusal(Failure::Unavailable { needed: 2, alive: 1 }), || Fault::LostReply];
const LAST_JOB: usize = KEYS_MAX - 1;

/// Stores jobs, and returns a block that destroys each with a command such as `DEL #`, and pushes its copy.
async fn prepare_move(client: &mut Client<'_>, destruction: &str) -> Vec<Request> {
    client.exec((0..=KEYS_MAX).map(|job| request(&format!("SET {job} job")))).await;
    let moves =
        (0..KEYS_MAX).map(|job| [destruction.replace('#', &job.to_string()), format!("RPUSH list {job}")]);
    moves.flatten().map(|line| request(&line)).collect()
}

/// Sends a block, leaves before its reply, and waits until the node has ended the block.
async fn leave_during(mut client: Client<'_>, block: Vec<Request>) {
    assert!(timeout(Duration::from_secs(15), client.exec(block)).await.is_err());
    drop(client);
    sleep(Duration::from_secs(95)).await;
}

/// An outage that begins with the pledged write of this key.
fn outage(
    key: &'static str,
    seconds: u64,
    fault: fn() -> Fault,
) -> impl FnMut(&ExecuteRequest) -> Option<Fault> {
    let mut began: Option<Instant> = None;
    move |execute| {
        if execute.key.as_bytes() == key && is_pledged(execute) {
            began.get_or_insert_with(Instant::now);
        }
        began.is_some_and(|began| began.elapsed() < Duration::from_secs(seconds)).then(fault)
    }
}

#[test]
fn slow_block_completes_after_its_client_has_left() {
    for destruction in ["DEL #", "SET # moved"] {
        run(async |[mut client, mut other, ..], _| {
            client.run("SADD scheduled job").await;
            let mut block = prepare_move(&mut client, destruction).await;
            block.push(request("SREM scheduled job"));
            client.fake.delay.set(Duration::from_millis(300));
            leave_during(client, block).await;
            assert_eq!(other.run("LLEN list").await, Frame::Integer(KEYS_MAX as i64), "{destruction}");
            assert_ne!(other.run(&format!("GET {LAST_JOB}")).await, Frame::bulk("job"), "{destruction}");
            assert_eq!(other.run("SCARD scheduled").await, Frame::Integer(0), "{destruction}");
        });
    }
}

#[test]
fn outage_without_the_client_ends_the_deletes_but_not_the_pushes() {
    for (first_key, fault) in [("0", FAULTS[1]), ("500", FAULTS[0]), ("500", FAULTS[1])] {
        run_with_faults(outage(first_key, 50, fault), async |[mut client, mut other, ..], _| {
            let block = prepare_move(&mut client, "DEL #").await;
            leave_during(client, block).await;
            assert_eq!(other.run("LLEN list").await, Frame::Integer(KEYS_MAX as i64), "{first_key}");
            assert_eq!(other.run(&format!("GET {LAST_JOB}")).await, Frame::bulk("job"), "{first_key}");
        });
    }
}

#[test]
fn overwrites_and_their_pushes_outwait_an_outage_without_the_client() {
    // A lost reply is noticed only when its attempt ends.
    for (fault, seconds_max) in FAULTS.into_iter().zip([3, 30]) {
        run_with_faults(outage("500", 20, fault), async |[mut client, mut other, ..], _| {
            let block = prepare_move(&mut client, "SET # moved").await;
            assert!(timeout(Duration::from_secs(5), client.exec(block)).await.is_err());
            drop(client);
            sleep(Duration::from_secs(15)).await;
            let recovered = Instant::now();
            while other.run("LLEN list").await != Frame::Integer(KEYS_MAX as i64) {
                sleep(Duration::from_millis(100)).await;
            }
            assert!(recovered.elapsed() < Duration::from_secs(seconds_max), "{:?}", recovered.elapsed());
        });
    }
}

#[test]
fn later_writes_outwait_a_large_block_whose_client_has_left() {
    let cases = [
        ("SET 1000 worker", "GET 1000", Frame::bulk("worker")),
        ("LMOVE list taken RIGHT LEFT", "LLEN taken", Frame::Integer(1)),
        ("BLMOVE list taken RIGHT LEFT 0", "LLEN taken", Frame::Integer(1)),
    ];
    for (write, read, expected) in cases {
        run_with_faults(outage("500", 40, FAULTS[0]), async |[mut client, mut worker, ..], _| {
            let block = prepare_move(&mut client, "SET # moved").await;
            assert!(timeout(Duration::from_secs(2), client.exec(block)).await.is_err());
            drop(client);
            sleep(Duration::from_secs(1)).await;
            let reply = worker.run(write).await;
            assert!(!reply.is_error(), "{write}: {reply:?}");
            assert_eq!(worker.run(read).await, expected, "{write}");
        });
    }
}

#[test]
fn later_write_outwaits_a_block_that_is_large_only_in_bytes() {
    run_with_faults(outage("a", 20, FAULTS[0]), async |[mut client, mut worker, ..], _| {
        client.run("SET a old").await;
        let block = large_block(request("PING")).into_iter().chain(padding());
        assert!(timeout(Duration::from_secs(2), client.exec(block)).await.is_err());
        drop(client);
        sleep(Duration::from_secs(1)).await;
        assert_eq!(worker.run("RPUSH list later").await, Frame::Integer(2));
    });
}

#[test]
fn write_whose_own_client_may_have_left_stops_waiting_for_a_large_block() {
    // The node reads the end of the input, only sees it, or cannot see it.
    for further_commands in [0, 2, 20_000] {
        run_with_faults(outage("500", 40, FAULTS[0]), async |[mut client, mut worker, mut other, _], _| {
            let block = prepare_move(&mut client, "SET # moved").await;
            assert!(timeout(Duration::from_secs(2), client.exec(block)).await.is_err());
            drop(client);
            sleep(Duration::from_secs(1)).await;
            let input = format!("SET 1000 worker\r\n{}", "PING\r\n".repeat(further_commands));
            worker.stream.write_all(input.as_bytes()).await.unwrap();
            sleep(Duration::from_secs(5)).await;
            drop(worker);
            sleep(Duration::from_secs(60)).await;
            assert_eq!(other.run("GET 1000").await, Frame::bulk("moved"), "{further_commands}");
        });
    }
}

#[test]
fn pop_that_waits_for_a_large_block_takes_nothing_once_its_client_has_left() {
    run_with_faults(outage("500", 20, FAULTS[0]), async |[mut client, mut worker, mut other, _], _| {
        let block = prepare_move(&mut client, "SET # moved").await;
        assert!(timeout(Duration::from_secs(2), client.exec(block)).await.is_err());
        drop(client);
        sleep(Duration::from_secs(1)).await;
        // It leaves just before the outage ends.
        assert!(timeout(Duration::from_millis(16_900), worker.run("RPOP list")).await.is_err());
        drop(worker);
        sleep(Duration::from_secs(30)).await;
        assert_eq!(other.run("LLEN list").await, Frame::Integer(KEYS_MAX as i64));
    });
}

#[test]
fn delete_without_its_client_gives_up_soon_although_its_block_is_long() {
    let fault = outage("0", 15, FAULTS[0]);
    run_with_faults(fault, async |[mut client, mut other, ..], _| {
        client.run("SET 0 job").await;
        let deletes = (0..8 * KEYS_MAX).map(|key| request(&format!("DEL {key}")));
        let block = deletes.chain([request("RPUSH list a")]);
        assert!(timeout(Duration::from_secs(2), client.exec(block)).await.is_err());
        drop(client);
        sleep(Duration::from_secs(60)).await;
        assert_eq!(other.run("GET 0").await, Frame::bulk("job"));
    });
}

#[test]
fn failed_delete_ends_the_other_deletes() {
    let fault = |execute: &ExecuteRequest| {
        (execute.key.as_bytes() == "500" && is_pledged(execute))
            .then_some(Fault::Refusal(Failure::NotAllowed))
    };
    run_with_faults(fault, async |[mut client, ..], _| {
        let block = prepare_move(&mut client, "DEL #").await;
        client.exec(block).await;
        assert_eq!(client.run("LLEN list").await, Frame::Integer(KEYS_MAX as i64));
        assert_eq!(client.run(&format!("GET {LAST_JOB}")).await, Frame::bulk("job"));
    });
}

#[test]
fn push_without_its_client_gives_up_in_a_long_outage() {
    run_with_faults(outage("500", 100, FAULTS[0]), async |[mut client, mut other, ..], _| {
        let block = prepare_move(&mut client, "DEL #").await;
        leave_during(client, block).await;
        assert_eq!(other.run("RPUSH list later").await, Frame::Integer(1));
    });
}

#[test]
fn move_without_a_push_outwaits_an_outage() {
    for fault in FAULTS {
        run_with_faults(outage("500", 20, fault), async |[mut client, ..], _| {
            // The overwrites, without the pushes between them.
            let mut block =
                Vec::from_iter(prepare_move(&mut client, "SET # moved").await.into_iter().step_by(2));
            block.extend((0..KEYS_MAX).map(|job| request(&format!("HSET copy{job} field job"))));
            let Frame::Array(replies) = client.exec(block).await else { panic!("it has no single replies") };
            assert!(replies[KEYS_MAX..].iter().all(|reply| *reply == Frame::Integer(1)));
        });
    }
}

#[test]
fn bulk_load_fails_without_effect_if_the_outage_precedes_it() {
    run_with_faults(
        |_| Some(FAULTS[0]()),
        async |[mut client, ..], _| {
            let reply = client.exec((0..=KEYS_MAX).map(|key| request(&format!("INCR {key}")))).await;
            assert!(super::is_error(&reply, "NOREPLICAS"), "{reply:?}");
        },
    );
}
