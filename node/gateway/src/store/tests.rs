//! Tests of batching, admission and retries, against a scripted coordinator.

mod kept;
mod threads;

use super::fake::{self, FakeNode, WALL_MS, done, reply};
use super::{Executed, Store, StoreError};
use crate::auth::Caller;
use anser_model::state::register::Request;
use anser_model::types::operation::{Command, Reply, SetCommand, StringCommand};
use anser_model::{Hlc, Key, KeyspaceId, RingVersion};
use anser_proto::client::{ClientRequest, Failure, Outcome};
use anser_proto::consensus::register::ExecuteReply;
use anser_proto::{Body, Refusal};
use anser_resp::Frame;
use futures_util::future::join_all;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

const READ: Command = Command::String(StringCommand::Get);
const WRITE: Command = Command::String(StringCommand::Increment(1));

fn failed(failure: Failure) -> Option<Body> {
    reply(Outcome::Failed(failure))
}

async fn execute(store: &Store, caller: &Caller, command: Command) -> Result<Executed, StoreError> {
    let start_by = Instant::now() + store.config().wait_max;
    store.execute(caller, &store.keyspace(0)?, Key::new("k").unwrap(), vec![command], start_by).await
}

fn attempts(fake: &FakeNode) -> Vec<Request> {
    let request = |request: &ClientRequest| match request {
        ClientRequest::Execute(execute) => execute.request.clone(),
        other => panic!("{other:?}"),
    };
    fake.batches.borrow().iter().flatten().map(request).collect()
}

/// Runs a command against these replies, followed by success. Returns its error code and its attempts.
fn outcome(is_linearizable: bool, command: Command, replies: Vec<Option<Body>>) -> (String, Vec<Request>) {
    let mut replies = replies.into_iter();
    let mut result = Default::default();
    fake::run(
        move |_| replies.next().unwrap_or_else(done),
        async |store, caller, fake| {
            let mut record = fake::record();
            record.linearizable.extend(is_linearizable.then_some(KeyspaceId(1)));
            fake.mailboxes.set_record(Arc::new(record));
            let code = match execute(store, caller, command).await.map_err(|error| error.frame()) {
                Err(Frame::Error(text)) => {
                    String::from_utf8_lossy(&text).split(' ').next().unwrap().to_owned()
                }
                _ => "OK".to_owned(),
            };
            result = (code, attempts(fake));
        },
    );
    result
}

#[test]
fn only_safe_requests_are_sent_again() {
    let refused = |refusal| Some(Body::Refused(refusal));
    let crashed = || refused(Refusal::Crashed);
    let busy = || refused(Refusal::Busy);
    let unavailable = || failed(Failure::Unavailable { needed: 2, alive: 1 });
    for (is_linearizable, command, replies, code, count) in [
        (false, WRITE, vec![busy(), failed(Failure::NotReady)], "OK", 3),
        (false, WRITE, vec![crashed()], "UNKNOWN", 1),
        (false, WRITE, vec![failed(Failure::Unknown { acked: 1, needed: 2 })], "UNKNOWN", 1),
        (false, WRITE, vec![None], "UNKNOWN", 1),
        (false, WRITE, vec![unavailable()], "NOREPLICAS", 1),
        (false, WRITE, vec![failed(Failure::DiskFull)], "OOM", 1),
        (false, READ, vec![crashed()], "OK", 2),
        (false, READ, vec![crashed(), unavailable()], "NOREPLICAS", 2),
        (false, READ, vec![None], "TRYAGAIN", 1),
        (true, WRITE, vec![crashed()], "OK", 2),
        (true, WRITE, vec![crashed(), unavailable()], "OK", 3),
        (true, WRITE, vec![None, unavailable(), unavailable()], "OK", 4),
        (true, WRITE, vec![unavailable()], "NOREPLICAS", 1),
        (true, WRITE, vec![None, failed(Failure::TooOld)], "UNKNOWN", 2),
        (true, WRITE, vec![None, None, None], "UNKNOWN", 2),
        (true, READ, vec![None], "TRYAGAIN", 1),
        (true, WRITE, vec![crashed(), failed(Failure::TooOld)], "UNKNOWN", 2),
    ] {
        let case = format!("{is_linearizable} {command:?} {replies:?}");
        let (found, attempts) = outcome(is_linearizable, command, replies);
        assert_eq!((found.as_str(), attempts.len()), (code, count), "{case}");
    }
}

#[test]
fn linearizable_write_keeps_its_identity_once_it_may_have_applied() {
    let replies = vec![failed(Failure::TooOld), Some(Body::Refused(Refusal::Crashed))];
    let (_, attempts) = outcome(true, WRITE, replies);
    let [refused, unknown, retry] = attempts.as_slice() else { panic!("{attempts:?}") };
    assert!(unknown.rid != refused.rid && !unknown.retry);
    assert!(unknown.issued > Hlc::from_ms(WALL_MS + 500), "the clock follows replies");
    assert_eq!(*retry, Request { retry: true, ..unknown.clone() });
}

#[test]
fn concurrent_requests_share_batches_and_wait_for_admission() {
    fake::run(
        |_| done(),
        async |store, caller, fake| {
            let results = join_all((0..10).map(|_| execute(store, caller, WRITE))).await;
            assert!(results.iter().all(Result::is_ok), "{results:?}");
            assert_eq!(fake.batches.borrow().iter().map(Vec::len).collect::<Vec<_>>(), [4, 4, 2]);
        },
    );
}

#[test]
fn request_never_reaches_a_new_keyspace_of_the_same_name() {
    fake::run(
        |_| done(),
        async |store, caller, fake| {
            let old = store.keyspace(0).unwrap();
            let mut record = fake::record();
            record.keyspaces[0].id = KeyspaceId(2);
            fake.mailboxes.set_record(Arc::new(record));
            let error = store
                .execute(caller, &old, Key::new("k").unwrap(), vec![WRITE], Instant::now())
                .await
                .unwrap_err();
            assert_eq!(
                (error.to_string().as_str(), attempts(fake).len()),
                ("keyspace default was dropped", 0)
            );
            assert_eq!(store.keyspace(0).unwrap().id, KeyspaceId(2));
        },
    );
}

#[test]
fn large_reads_run_few_at_a_time_and_other_reads_pass_them() {
    const MEMBERS: Command = Command::Set(SetCommand::Members);
    let coordinator = |request: &ClientRequest| {
        let ClientRequest::Execute(execute) = request else { panic!("{request:?}") };
        let replies = vec![match execute.request.commands[0] {
            Command::Set(_) => Reply::Items(vec![vec![0; 1000].into(); 3000]),
            _ => Reply::Bytes(vec![0; 3_000_000].into()),
        }];
        let ring_version = RingVersion(1);
        reply(Outcome::Executed(ExecuteReply {
            replies,
            replicas: 3,
            durable: 2,
            fallbacks: 0,
            ring_version,
        }))
    };
    fake::run(coordinator, async |store, caller, fake| {
        fake.delay.set(Duration::from_millis(800));
        for command in [MEMBERS, READ] {
            execute(store, caller, command).await.unwrap();
        }
        let started = Instant::now();
        let finish_ms = async |command| {
            execute(store, caller, command).await.map(|_| started.elapsed().as_millis() / 100 * 100)
        };
        let results = join_all([MEMBERS, MEMBERS, MEMBERS, MEMBERS, READ, READ].map(finish_ms)).await;
        assert_eq!(results, [Ok(800), Ok(1600), Ok(2400), Err(StoreError::WaitedTooLong), Ok(800), Ok(800)]);
    });
}

#[test]
fn repeated_elements_wait_for_other_encodings_from_their_first_read_on() {
    let random = |count| Command::Set(SetCommand::Random(count));
    fake::run(
        |_| fake::done(),
        async |store, caller, _| {
            let encoding = store.hold_elements(4 << 20);
            assert_eq!(execute(store, caller, random(-300_000)).await, Err(StoreError::WaitedTooLong));
            for count in [-100, 300_000] {
                execute(store, caller, random(count)).await.unwrap();
            }
            let finish = async { drop(encoding) };
            let (result, ()) = tokio::join!(biased; execute(store, caller, random(i64::MIN)), finish);
            result.unwrap();
        },
    );
}

#[test]
fn refused_write_is_not_sent_again_after_a_stall() {
    fake::run(
        |_| failed(Failure::Overloaded),
        async |store, caller, fake| {
            let stall = async { fake.stall(Duration::from_secs(3)) };
            let (result, ()) = tokio::join!(biased; execute(store, caller, WRITE), stall);
            assert_eq!((result, attempts(fake).len()), (Err(StoreError::WaitedTooLong), 1));
        },
    );
}

#[test]
fn overload_is_reported_as_soon_as_no_further_attempt_fits() {
    fake::run(
        |_| failed(Failure::Overloaded),
        async |store, caller, _| {
            let started = Instant::now();
            assert_eq!(execute(store, caller, WRITE).await, Err(StoreError::Overloaded));
            assert!((1_300..1_600).contains(&started.elapsed().as_millis()), "{:?}", started.elapsed());
        },
    );
}
