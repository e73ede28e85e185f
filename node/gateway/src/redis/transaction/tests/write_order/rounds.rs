//! A large block pays further rounds only if it destroys data before an addition.

use super::super::threads::{Fault, run, run_with_faults, run_with_final_keys};
use super::super::{Client, Request, is_error, request};
use super::{is_check, is_pledged, is_write};
use crate::redis::transaction::pace::WEIGHT_MAX;
use anser_proto::client::{ClientRequest, Failure};
use anser_proto::consensus::limits::{KEYS_MAX, KeyLimits};
use anser_proto::consensus::register::ExecuteRequest;
use anser_resp::Frame;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Too many for a transaction.
const KEYS: usize = KEYS_MAX + 1;

/// These commands for each key, whose number replaces `#`.
fn for_each_key(lines: &[&str]) -> Vec<Request> {
    let numbered = |key: usize| lines.iter().map(move |line| request(&line.replace('#', &key.to_string())));
    (0..KEYS).flat_map(numbered).collect()
}

/// Runs a block without errors. Returns its requests, with those that confirm its replies.
async fn requests_of(client: &mut Client<'_>, block: Vec<Request>) -> Vec<ExecuteRequest> {
    client.fake.batches.take();
    let reply = client.exec(block).await;
    assert!(matches!(&reply, Frame::Array(all) if !all.iter().any(Frame::is_error)));
    sleep(Duration::from_secs(5)).await;
    let execution = |request| match request {
        ClientRequest::Execute(execute) => Some(*execute),
        _ => None,
    };
    client.fake.batches.take().into_iter().flatten().filter_map(execution).collect()
}

#[test]
fn bulk_load_needs_one_round_for_each_key() {
    let loads: [&[&str]; 3] =
        [&["SET # value"], &["HSET # field value", "EXPIRE # 60"], &["DEL #", "HSET # field value"]];
    for lines in loads {
        run_with_final_keys(
            KeyLimits::USED,
            |_| None,
            async |[mut client, ..], _| {
                assert_eq!(requests_of(&mut client, for_each_key(lines)).await.len(), KEYS, "{lines:?}");
                // The search for new keys has a fixed cost.
                let further = requests_of(&mut client, for_each_key(lines)).await.len() - KEYS;
                assert!(further < 2 * WEIGHT_MAX, "{lines:?}: {further}");
            },
        );
    }
}

#[test]
fn bulk_load_of_lists_and_sets_locks_only_its_likely_queues() {
    run_with_final_keys(
        KeyLimits::USED,
        |_| None,
        async |[mut client, ..], _| {
            let block = for_each_key(&["RPUSH a# x", "SADD b# x"]);
            let requests = requests_of(&mut client, block).await;
            let plain = requests.iter().filter(|execute| execute.request.transaction().is_none());
            assert_eq!(plain.filter(|execute| is_write(execute)).count(), 2 * (KEYS - 256));
        },
    );
}

#[test]
fn bulk_load_of_stored_keys_outwaits_lost_replies() {
    let mut began: Option<Instant> = None;
    let mut writes = 0;
    let fault = move |execute: &ExecuteRequest| {
        writes += usize::from(is_write(execute));
        let is_lost = writes > KEYS + KEYS / 2
            && began.get_or_insert_with(Instant::now).elapsed() < Duration::from_secs(20);
        is_lost.then_some(Fault::LostReply)
    };
    run_with_faults(fault, async |[mut client, ..], _| {
        client.exec(for_each_key(&["INCR #"])).await;
        let reply = client.exec(for_each_key(&["INCR #"])).await;
        assert!(reply == Frame::Array(vec![Frame::Integer(2); KEYS]));
    });
}

#[test]
fn slow_reads_leave_time_for_the_push_behind_them() {
    run(async |[mut client, ..], _| {
        client.fake.delay.set(Duration::from_millis(200));
        let block = [request("SADD seen a")].into_iter().chain(for_each_key(&["HGET # state"]));
        requests_of(&mut client, block.collect()).await;
    });
}

#[test]
fn load_of_new_keys_that_fills_the_disks_fails_at_once() {
    let mut writes = 0;
    let fault = move |execute: &ExecuteRequest| {
        writes += usize::from(is_write(execute));
        (writes > KEYS / 2).then_some(Fault::Refusal(Failure::DiskFull))
    };
    run_with_faults(fault, async |[mut client, ..], _| {
        let reply = client.exec(for_each_key(&["SET # new"])).await;
        assert!(is_error(&reply, "UNKNOWN only some keys were written"), "{reply:?}");
        assert!(format!("{reply:?}").contains("that key was not changed"), "{reply:?}");
    });
}

#[test]
fn block_of_new_jobs_needs_one_round_for_each_key() {
    run(async |[mut client, ..], _| {
        let mut block = for_each_key(&["HSET # status queued", "HSET # data job"]);
        block.extend(["SADD queues list", "RPUSH list 0", "RPUSH list 1"].map(request));
        // The two queues commit as a transaction.
        assert_eq!(requests_of(&mut client, block).await.len(), KEYS + 5);
    });
}

#[test]
fn block_that_exceeds_its_final_transaction_tries_only_its_pushes() {
    run(async |[mut client, ..], _| {
        let mut block = for_each_key(&["SET # value EX 60"]);
        requests_of(&mut client, block.clone()).await;
        block.extend(["HSET hash field new", "RPUSH list a", "DEL set", "SADD set a"].map(request));
        let requests = requests_of(&mut client, block).await;
        let tried = requests.iter().filter(|one| is_check(one)).map(|one| one.key.to_string());
        assert_eq!(Vec::from_iter(tried), ["list", "set"]);
        // The list and the set share one commit.
        assert_eq!(requests.iter().filter(|one| is_pledged(one)).count(), KEYS + 1);
    });
}

#[test]
fn pledged_writes_pause_behind_a_backlog_of_confirmations() {
    run(async |[mut client, ..], _| {
        let deletes = (0..5 * KEYS).map(|key| request(&format!("DEL {key}")));
        let requests = requests_of(&mut client, deletes.chain([request("RPUSH list a")]).collect()).await;
        let first_confirmation = requests.iter().position(|one| one.request.only_confirms()).unwrap();
        assert!(first_confirmation < requests.iter().rposition(is_pledged).unwrap());
    });
}
