//! Tests of the sampler, in virtual time.

use super::*;
use anser_model::ring::{
    AccessAction, AccessChange, CertificateName, Change, ChangeId, ClusterSpec, DcName, MemberState,
    NodeName, RosterEntry, Weight, ZoneName,
};
use anser_model::state::register::Request;
use anser_model::types::operation::{Command, Reply, StringCommand};
use anser_model::{ClusterId, DirectoryId, Hlc, Member, RingVersion};
use anser_proto::client::{ClientReply, ClientRequest, GetRequest, Outcome};
use anser_proto::consensus::register::{ExecuteReply, ExecuteRequest};
use anser_proto::sample::Ranking;
use anser_proto::{Address, Refusal, Tick};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

const ME: NodeId = NodeId([1; 16]);
const SECOND_MS: u64 = 1000;

/// A cluster whose keyspace `default` is grouped.
fn record() -> Record {
    let entry = RosterEntry {
        member: Member { node: ME, folder: DirectoryId([1; 16]) },
        name: NodeName::new("n1").unwrap(),
        dc: DcName::new("dc1").unwrap(),
        zone: ZoneName::new("z1").unwrap(),
        weight: Weight::default(),
        state: MemberState::Serving,
    };
    let spec = ClusterSpec {
        cluster: ClusterId([2; 16]),
        cluster_name: "test".into(),
        roster: vec![entry],
        partitions: 2,
        seed: 0,
        mac_key: [3; 32],
    };
    let mut record = Record::genesis(spec).unwrap();
    record.grouped.extend([record.keyspaces[0].id]);
    record
}

fn sampler() -> Arc<RequestSampler> {
    let sampler = Arc::<RequestSampler>::default();
    sampler.set_record(Arc::new(record()));
    sampler
}

async fn start(
    sampler: &Arc<RequestSampler>,
    operator: &'static str,
    duration_ms: u64,
) -> JoinHandle<Option<RequestSample>> {
    let sampler = Arc::clone(sampler);
    let task = tokio::spawn(async move { sampler.sample(operator, duration_ms).await });
    sleep(Duration::from_millis(1)).await;
    task
}

fn envelope(seq: u64, request: ClientRequest) -> Envelope {
    Envelope {
        from: Address { node: ME, role: Role::Session, slot: 7 },
        to: Address { node: ME, role: Role::Coordinator, slot: 0 },
        op: OpId { generation: 0, seq },
        ring_version: RingVersion::default(),
        deadline: Tick(0),
        body: Body::Client(request),
    }
}

fn get(seq: u64, keyspace: &str, key: &'static str) -> Envelope {
    let keyspace = KeyspaceName::new(keyspace).unwrap();
    envelope(seq, ClientRequest::Get(GetRequest { keyspace, key: Key::new(key).unwrap(), level: None }))
}

fn rows(ranking: &Ranking) -> Vec<String> {
    let rows = ranking.rows.iter();
    rows.map(|(subject, count)| format!("{} {} {count}", subject.keyspace, subject.name.escape_ascii()))
        .collect()
}

fn is_idle(sampler: &RequestSampler) -> bool {
    let state = sampler.lock();
    !sampler.is_on.load(Relaxed) && state.tallies.is_empty() && state.awaited.capacity() == 0
}

#[tokio::test(start_paused = true)]
async fn requests_count_for_their_key_group_and_client() {
    let sampler = sampler();
    sampler.on_requests("early", &[get(0, "default", "early")]);
    assert!(is_idle(&sampler));
    let task = start(&sampler, "ann", SECOND_MS).await;
    sampler.on_requests("web", &[get(1, "default", "{g}a"), get(2, "default", "{g}a")]);
    sampler.on_requests("job", &[get(3, "plain", "{tag}"), envelope(4, ClientRequest::DescribeRing)]);
    sampler.on_call("web", &KeyspaceName::default(), &[Key::new("{g}b").unwrap()]);
    let sample = task.await.unwrap().unwrap();
    assert_eq!((sample.requests, sample.bytes), (4, 13));
    assert_eq!(rows(&sample.keys.by_requests), ["default {g}a 2", "plain {tag} 1", "default {g}b 1"]);
    assert_eq!(rows(&sample.groups.by_requests), ["default {g} 3"]);
    assert_eq!(rows(&sample.clients.by_requests), ["default web 3", "plain job 1"]);
    assert_eq!(rows(&sample.clients.by_bytes), ["default web 8", "plain job 5"]);
    assert!(is_idle(&sampler));
}

#[tokio::test(start_paused = true)]
async fn each_command_counts_and_so_do_the_bytes_of_its_reply() {
    let sampler = sampler();
    let task = start(&sampler, "ann", SECOND_MS).await;
    let probe = ExecuteRequest::probe(KeyspaceName::default(), Key::new("k").unwrap());
    let commands = vec![Command::String(StringCommand::Get); 3];
    let reads = ExecuteRequest { request: Request { commands, ..probe.request.clone() }, ..probe.clone() };
    let request = envelope(1, ClientRequest::Execute(Box::new(reads)));
    let probe = envelope(2, ClientRequest::Execute(Box::new(probe)));
    sampler.on_requests("web", &[request.clone(), probe]);

    let outcome = Outcome::Executed(ExecuteReply {
        replies: vec![Reply::Bytes(vec![0; 1000].into()); 3],
        replicas: 3,
        durable: 2,
        fallbacks: 0,
        ring_version: RingVersion(1),
    });
    let body = Body::ClientReply(ClientReply { clock: Hlc::default(), outcome });
    let reply = Envelope { body, ..request.refusal(Refusal::Busy) };
    let of_other_session = Envelope { to: Address { slot: 8, ..reply.to }, ..request.refusal(Refusal::Busy) };
    sampler.on_routed(ME, &[of_other_session, reply.clone(), reply]);
    let sample = task.await.unwrap().unwrap();
    assert_eq!(rows(&sample.keys.by_requests), ["default k 3"]);
    assert_eq!(rows(&sample.keys.by_bytes), ["default k 3003"]);
}

/// I-641: a sample names a key or a group only if its operator may read the keyspace when the sample ends.
/// `wire/proto/src/tests/access.rs` checks that only operators may ask, and `tests/cluster/top.rs` that no
/// key reaches the metrics, the console or the log.
#[tokio::test(start_paused = true)]
async fn keys_and_groups_need_a_read_grant() {
    let grant = |name, permission| {
        Change::Access(Box::new(AccessChange {
            operator: CertificateName::new("root").unwrap(),
            name: CertificateName::new(name).unwrap(),
            action: AccessAction::Grant(KeyspaceName::default(), permission),
        }))
    };
    let sampler = sampler();
    let reader = start(&sampler, "reader", SECOND_MS).await;
    let ungranted = start(&sampler, "ungranted", SECOND_MS).await;
    sampler.on_requests("web", &[get(1, "default", "{g}a"), get(2, "bank", "secret")]);
    let record = record().next(ChangeId(1), &grant("reader", Permission::Read)).unwrap().unwrap();
    let record = record.next(ChangeId(2), &grant("ungranted", Permission::None)).unwrap().unwrap();
    sampler.set_record(Arc::new(record));

    let bank = KeyspaceName::new("bank").unwrap();
    let sample = reader.await.unwrap().unwrap();
    assert_eq!(rows(&sample.keys.by_requests), ["default {g}a 1"]);
    assert_eq!(rows(&sample.keys.by_bytes), ["default {g}a 4"]);
    assert_eq!(rows(&sample.groups.by_requests), ["default {g} 1"]);
    assert_eq!(sample.withheld, std::slice::from_ref(&bank));
    let sample = ungranted.await.unwrap().unwrap();
    assert_eq!((&sample.keys, &sample.groups), (&Default::default(), &Default::default()));
    assert_eq!(rows(&sample.clients.by_requests), ["default web 1", "bank web 1"]);
    assert_eq!(sample.withheld, [bank, KeyspaceName::default()]);
}

#[tokio::test(start_paused = true)]
async fn node_without_a_record_names_no_key() {
    let sampler = Arc::<RequestSampler>::default();
    let task = start(&sampler, "ann", SECOND_MS).await;
    sampler.on_requests("web", &[get(1, "default", "k")]);
    assert_eq!(task.await.unwrap().unwrap().keys, Default::default());
}

#[tokio::test(start_paused = true)]
async fn two_operators_each_get_the_requests_of_their_own_time() {
    let sampler = sampler();
    let first = start(&sampler, "ann", SECOND_MS).await;
    sampler.on_requests("web", &[get(1, "default", "before")]);
    let second = start(&sampler, "bob", 2 * SECOND_MS).await;
    sampler.on_requests("web", &[get(2, "default", "both")]);
    let first = first.await.unwrap().unwrap();
    sampler.on_requests("web", &[get(3, "default", "after")]);
    let second = second.await.unwrap().unwrap();
    assert_eq!(rows(&first.keys.by_requests), ["default before 1", "default both 1"]);
    assert_eq!(rows(&second.keys.by_requests), ["default both 1", "default after 1"]);
}

/// I-642: samples are bounded in number, time and memory, and leave nothing behind.
#[tokio::test(start_paused = true)]
async fn samples_are_bounded_and_end_by_themselves() {
    let sampler = sampler();
    let started = Instant::now();
    for _ in 0..SAMPLES_MAX {
        drop(start(&sampler, "ann", u64::MAX).await);
    }
    assert_eq!(sampler.sample("bob", SECOND_MS).await, None);
    assert!(started.elapsed() < Duration::from_millis(SECOND_MS));
    for seq in 0..=AWAITED_MAX as u64 {
        sampler.on_requests("web", &[get(seq, "default", "unanswered")]);
    }
    assert!(sampler.lock().awaited.len() <= AWAITED_MAX);
    sleep(Duration::from_millis(DURATION_MS_MAX + 1)).await;
    assert!(is_idle(&sampler));
}

#[tokio::test(start_paused = true)]
async fn operator_that_goes_away_ends_only_its_own_sample() {
    let sampler = sampler();
    let leaving = start(&sampler, "ann", DURATION_MS_MAX).await;
    let staying = start(&sampler, "bob", SECOND_MS).await;
    leaving.abort();
    assert!(leaving.await.is_err());
    sampler.on_requests("web", &[get(1, "default", "k")]);
    assert_eq!(staying.await.unwrap().unwrap().requests, 1);
    assert!(is_idle(&sampler));
}
