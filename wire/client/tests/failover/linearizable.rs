//! Requests in linearizable keyspaces against nodes that lose replies, answer late or refuse timestamps.

use crate::nodes::{Nodes, stored};
use crate::{FULL_ROTATION, SHORT, VALUE};
use anser_client::keyspaces::QuorumKind;
use anser_client::{ErrorKind, KeyspaceHandle};
use anser_model::state::register::{ProposeStep, ProposingReplica, Register, Request, Room, Verdict};
use anser_model::token::RevisionToken;
use anser_model::types::operation::{Command, Reply, Revision};
use anser_model::{Hlc, Key, KeyspaceId, KeyspaceName, Level, RingVersion, proposer_rank};
use anser_proto::client::{ClientRequest, Failure, GetReceipt, GetReply, Outcome};
use anser_proto::consensus::register::ExecuteReply;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::sync::mpsc;

const HOUR: Duration = Duration::from_secs(3600);
const TOO_OLD: Option<Outcome> = Some(Outcome::Failed(Failure::TooOld));

type Log = Arc<Mutex<Vec<Request>>>;

pub fn executed(replies: Vec<Reply>) -> Option<Outcome> {
    Some(Outcome::Executed(ExecuteReply {
        replies,
        replicas: 3,
        durable: 2,
        fallbacks: 0,
        ring_version: RingVersion(1),
    }))
}

fn number(value: i64) -> Option<Outcome> {
    executed(vec![Reply::Number { value, revision: Revision(1) }])
}

/// Starts three nodes whose keyspace is linearizable, and on which plain reads find nothing. `script` gets
/// the number of earlier `Execute` requests.
async fn start(
    script: impl Fn(usize, &Request) -> Option<Outcome> + Send + Sync + 'static,
) -> (Nodes, KeyspaceHandle, Log) {
    let mut id = KeyspaceId(0);
    let nodes = Nodes::start_with(3, |record| {
        id = record.keyspaces[0].id;
        record.keyspaces[0].quorum = QuorumKind::Strict;
    });
    let log = Log::default();
    let script = Arc::new(script);
    let requests = Arc::clone(&log);
    nodes.script_others(move |request| match request {
        ClientRequest::DescribeModes => Some(Outcome::Modes(vec![(id, KeyspaceName::default())])),
        ClientRequest::Get(get) => {
            let receipt = GetReceipt {
                replicas: 3,
                answered: 2,
                fallbacks: 0,
                step: RingVersion(1),
                level: Level::Quorum,
            };
            let context = RevisionToken(None).seal(&[0; 32], id, &get.key);
            Some(Outcome::Get(GetReply { versions: Vec::new(), context, receipt }))
        }
        ClientRequest::Execute(execute) => {
            let mut requests = requests.lock().unwrap();
            requests.push(execute.request.clone());
            let earlier = requests.len() - 1;
            drop(requests);
            script(earlier, &execute.request)
        }
        _ => None,
    });
    let keys = nodes.client("client").await.unwrap().keyspace("default").with_timeout(SHORT);
    (nodes, keys, log)
}

/// The index of the preferred proposer of the key `k`.
fn preferred(nodes: &Nodes) -> usize {
    let key = Key::new("k").unwrap();
    (0..3).min_by_key(|at| proposer_rank(&key)(&nodes.id(*at))).unwrap()
}

#[tokio::test]
async fn plain_puts_go_to_the_preferred_proposer_and_leave_it_with_a_retry() {
    let (nodes, keys, _) = start(|_, _| None).await;
    let preferred = preferred(&nodes);
    let started = Instant::now();
    // The client learns the mode and connects in the background.
    let elsewhere = || nodes.writes().iter().filter(|(at, _)| *at != preferred).count();
    loop {
        assert!(started.elapsed() < SHORT * 4, "puts still rotate");
        let before = elsewhere();
        for _ in 0..FULL_ROTATION {
            keys.put("k", VALUE).await.unwrap();
        }
        if elsewhere() == before {
            break;
        }
    }
    nodes.script(move |at, _| if at == preferred { None } else { stored() });
    keys.delete("k").await.unwrap();
    let deletes: Vec<_> = nodes.writes().into_iter().filter(|(_, put)| put.payload_bytes() == 1).collect();
    assert!(deletes.len() >= 2);
    assert!(deletes.iter().all(|(_, put)| put.rid == deletes[0].1.rid));
    let firsts: Vec<usize> = deletes.iter().filter(|(_, put)| !put.retry).map(|(at, _)| *at).collect();
    assert_eq!(firsts, [preferred]);
}

#[tokio::test]
async fn late_reply_to_the_first_attempt_is_the_result() {
    let (retried, mut retries) = mpsc::unbounded_channel();
    let (nodes, keys, _) = start(move |_, request| retried.send(request.retry).ok().and(None)).await;
    let late = async {
        while !tokio::time::timeout(SHORT, retries.recv()).await.unwrap().unwrap() {}
        nodes.reply_late(|request| match request {
            ClientRequest::Execute(execute) if !execute.request.retry => number(7),
            _ => None,
        });
    };
    assert_eq!(tokio::join!(keys.increment("k", 1), late).0.unwrap(), 7);
}

#[tokio::test]
async fn reissued_put_counts_its_ttl_from_the_corrected_clock() {
    const NODE_MS: u64 = 1_000_000;
    const HOUR_MS: u64 = 3_600_000;
    let (nodes, keys, _log) = start(|_, _| None).await;
    nodes.script(|_, put| match put.issued.ms() < NODE_MS + HOUR_MS {
        true => stored(),
        false => Some(Outcome::Failed(Failure::BadClock { node_ms: NODE_MS })),
    });
    keys.put("k", "v").ttl(HOUR).await.unwrap();
    let writes = nodes.writes();
    let (_, reissued) = writes.iter().min_by_key(|(_, put)| put.issued).unwrap();
    assert_eq!(reissued.expires.map(|at_ms| (at_ms - NODE_MS) / HOUR_MS), Some(1));
}

#[tokio::test]
async fn refused_timestamp_is_reissued_only_before_any_retry() {
    let bad_clock =
        |request: &Request| Some(Outcome::Failed(Failure::BadClock { node_ms: request.issued.ms() + 500 }));
    let (_nodes, keys, log) = start(move |earlier, request| match earlier {
        1 => None,
        _ => bad_clock(request),
    })
    .await;
    let error = keys.increment("k", 1).await.unwrap_err();
    assert!(error.is_unknown() && error.to_string().contains("after a read that misses it"), "{error}");
    let log = log.lock().unwrap();
    let [refused, reissued, retries @ ..] = log.as_slice() else { panic!("{log:?}") };
    assert!(
        reissued.rid != refused.rid && reissued.issued.ms() >= refused.issued.ms() + 500 && !reissued.retry
    );
    assert!(!retries.is_empty());
    assert!(retries.iter().all(|retry| *retry == Request { retry: true, ..reissued.clone() }));
}

#[tokio::test]
async fn update_repeats_after_a_failed_condition_but_not_after_an_unknown_outcome() {
    let (_nodes, keys, log) = start(|earlier, _| match earlier {
        0 => executed(vec![Reply::ConditionFailed { current: Some(Revision(1)) }]),
        1 => None,
        _ => TOO_OLD,
    })
    .await;
    let runs = Mutex::new(0);
    let error = keys.text().update("k", |_| *runs.lock().unwrap() += 1).await.unwrap_err();
    assert!(error.is_unknown(), "{error}");
    let firsts = log.lock().unwrap().iter().filter(|request| !request.retry).count();
    assert_eq!((runs.into_inner().unwrap(), firsts), (2, 2));
}

#[tokio::test]
async fn update_that_keeps_losing_ends_as_retryable() {
    let (_nodes, keys, _) = start(|_, _| executed(vec![Reply::ConditionFailed { current: None }])).await;
    let error = keys.text().update("k", String::clear).timeout(SHORT / 5).await.unwrap_err();
    assert!(error.kind() == ErrorKind::Contended && error.is_retryable(), "{error}");
}

/// Runs a request on a register with a single replica.
fn propose(register: &Mutex<Register>, request: &Request) -> Vec<Reply> {
    let floor = Hlc(0);
    let issued_max = Hlc(u64::MAX);
    let proposer = ProposingReplica {
        owner: 1,
        clock: request.issued,
        floor,
        gc_generation: anser_model::GcGeneration(0),
        issued_max,
        default_ttl_ms: None,
        value_bytes_max: 1 << 20,
        tick_ms: 0,
        confirmed_ms: None,
        reply_silence_ms: 300_000,
        room: Room::Enough,
    };
    let mut register = register.lock().unwrap();
    let mut prepared = None;
    loop {
        match register.propose(&proposer, prepared, std::slice::from_ref(request)) {
            ProposeStep::Preparing(ballot) => prepared = Some(ballot),
            ProposeStep::Faulted(_) => unreachable!("the register has no pages"),
            ProposeStep::Proposed(verdicts) => {
                let [Verdict::Replied(replies)] = verdicts.as_slice() else { panic!("{verdicts:?}") };
                return replies.clone();
            }
        }
    }
}

#[tokio::test]
async fn lease_survives_writes_that_took_effect_with_an_unknown_outcome() {
    let register = Mutex::default();
    let puts = Mutex::new(Vec::new());
    let (_nodes, locks, _) = start(move |_, request| {
        let replies = propose(&register, request);
        let mut puts = puts.lock().unwrap();
        if matches!(request.commands[0], Command::Put { .. }) && !puts.contains(&request.rid) {
            puts.push(request.rid);
        }
        // The first acquisition and the first renewal are applied, but never acknowledged.
        match (puts.iter().position(|rid| *rid == request.rid), request.retry) {
            (Some(0 | 2), false) => Some(Outcome::Failed(Failure::Unknown { acked: 1, needed: 2 })),
            (Some(0 | 2), true) => TOO_OLD,
            _ => executed(replies),
        }
    })
    .await;
    let mut lease = locks.lease("k", HOUR).try_acquire().await.unwrap().unwrap();
    let token = lease.token();
    let remaining = lease.remaining();
    assert!(lease.renew().await.unwrap_err().is_unknown());
    assert!(!lease.remaining().is_zero() && lease.remaining() < remaining);
    lease.renew().await.unwrap();
    assert_eq!((lease.token(), locks.lease_holder("k").await.unwrap().unwrap().token), (token, token));
    lease.release().await.unwrap();
    assert_eq!(locks.lease_holder("k").await.unwrap(), None);
}

#[tokio::test]
async fn hold_ends_with_the_validity_if_renewals_are_not_answered() {
    let register = Mutex::default();
    let (_nodes, locks, _) = start(move |_, request| {
        let is_renewal = format!("{:?}", request.commands).contains("token");
        if is_renewal { None } else { executed(propose(&register, request)) }
    })
    .await;
    let mut lease = locks.lease("k", Duration::from_millis(500)).try_acquire().await.unwrap().unwrap();
    let error = lease.hold(tokio::time::sleep(SHORT)).await.unwrap_err();
    assert!(error.kind() == ErrorKind::LeaseLost && lease.remaining().is_zero(), "{error}");
}
