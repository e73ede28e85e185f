//! Tests of pops, moves and blocks while the replicas fail. Time is virtual.

mod announcements;
mod contention;
mod dramatiq;
mod full_disks;
mod in_doubt;
mod long_locks;
mod long_writes;
mod pipelines;
mod removals;
mod requeue;
mod slow_replicas;
mod stalls;
mod workers;

use super::replicas::Replicas;
use super::{Client, Setup, is_error, request};
use crate::config::Config;
use crate::redis::connection::RedisConnection;
use crate::redis::listener;
use crate::redis::session::{RedisService, Session};
use crate::store::fake::{self, reply};
use anser_model::KeyspaceId;
use anser_model::types::operation::{Command, TransactionCommand};
use anser_proto::client::{ClientRequest, Failure, Outcome};
use anser_proto::consensus::limits::KEYS_MAX;
use anser_resp::Frame;
use std::cell::{Cell, RefCell};
use std::rc::{Rc, Weak};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

/// Names a library that closes its connection at a timeout.
const HANDSHAKE: &str = "CLIENT SETINFO LIB-NAME redis-py";
/// The time limit of a whole test.
const TEST_TIME_MAX: Duration = Duration::from_secs(4000);

/// The first request of an outage. The later ones find too few replicas.
#[derive(Clone, Copy)]
enum Onset {
    /// It finds too few replicas as well.
    Refusal,
    /// It gets no reply, and has no effect.
    LostRequest,
    /// It is applied, and gets no reply.
    LostReply,
    /// Like `LostReply`, for the next commit of a transaction.
    LostCommitReply,
    /// It waits for another transaction's lock until its timeout.
    Contention,
    /// It is refused as after a wait for a lock, but no peek finds one.
    UnseenContention,
}

#[derive(Clone, Copy, Default)]
enum Health {
    #[default]
    Up,
    /// An outage of this length begins with the next request.
    Failing(Onset, Duration),
    DownUntil(Instant),
    /// Requests for a lock have this fate until this time. All others succeed.
    LocksFailUntil(Onset, Instant),
    /// A large transaction holds every key until this time. Peeks succeed, and other requests have this fate.
    LockedUntil(Onset, Instant),
    /// Every request but a peek is refused for overload until this time.
    OverloadedUntil(Instant),
}

/// The failures of the replicas.
#[derive(Clone, Default)]
struct Outage {
    health: Rc<RefCell<Health>>,
    has_granted_lock: Rc<Cell<bool>>,
    service: Weak<RedisService>,
    connections: Rc<RefCell<JoinSet<()>>>,
}

impl Outage {
    fn begin(&self, onset: Onset, seconds: u64) {
        self.health.replace(Health::Failing(onset, Duration::from_secs(seconds)));
    }

    fn fail_locks(&self, onset: Onset, seconds: u64) {
        self.health.replace(Health::LocksFailUntil(onset, Instant::now() + Duration::from_secs(seconds)));
    }

    fn hold_long_lock(&self, seconds: u64) {
        self.hold_long_lock_with(Onset::UnseenContention, seconds);
    }

    fn hold_long_lock_with(&self, onset: Onset, seconds: u64) {
        self.health.replace(Health::LockedUntil(onset, Instant::now() + Duration::from_secs(seconds)));
    }

    fn overload(&self, seconds: u64) {
        self.health.replace(Health::OverloadedUntil(Instant::now() + Duration::from_secs(seconds)));
    }

    fn has_long_lock(&self) -> bool {
        matches!(*self.health.borrow(), Health::LockedUntil(_, end) if Instant::now() < end)
    }

    /// Returns once the gateway would close the connections that remain.
    async fn stop_gateway(&self) {
        let service = self.service.upgrade().unwrap();
        service.clients.stop();
        let mut connections = self.connections.take();
        listener::drain(&service.clients, &mut connections).await;
    }

    fn begin_decommission(&self) {
        self.service.upgrade().unwrap().clients.dismiss();
    }

    /// The fate of a request; `None` if it succeeds.
    fn strike(&self, request: &ClientRequest) -> Option<Onset> {
        let ClientRequest::Execute(execute) = request else { return None };
        let is_commit = matches!(execute.request.transaction(), Some(TransactionCommand::Commit { .. }));
        let is_lock = execute.request.new_claim().is_some();
        let is_peek = execute.request.commands.iter().all(Command::is_peek);
        let mut health = self.health.borrow_mut();
        match *health {
            Health::Up => None,
            Health::Failing(Onset::LostCommitReply, _) if !is_commit => None,
            Health::Failing(onset, length) => {
                *health = Health::DownUntil(Instant::now() + length);
                Some(onset)
            }
            Health::LocksFailUntil(onset, end) if is_lock && Instant::now() < end => Some(onset),
            Health::LocksFailUntil(..) => {
                self.has_granted_lock.update(|has_granted| has_granted || is_lock);
                None
            }
            Health::LockedUntil(..) | Health::OverloadedUntil(_) if is_peek => None,
            Health::LockedUntil(onset, end) => (Instant::now() < end).then_some(onset),
            Health::OverloadedUntil(end) => (Instant::now() < end).then_some(Onset::UnseenContention),
            Health::DownUntil(end) => (Instant::now() < end).then_some(Onset::Refusal),
        }
    }
}

/// Runs a test with two connections to a linearizable keyspace, whose list `jobs` has the items a and b.
fn run(test: impl AsyncFnOnce(&mut Client<'_>, &mut Client<'_>, &Outage)) {
    run_with(fake::config(), test);
}

fn run_with(config: Config, test: impl AsyncFnOnce(&mut Client<'_>, &mut Client<'_>, &Outage)) {
    let mut replicas = Replicas::new(Setup::real(true));
    let outage = Outage::default();
    let shared = outage.clone();
    let coordinator = move |request: &ClientRequest| match shared.strike(request) {
        None => {
            replicas.looks_locked =
                matches!(*shared.health.borrow(), Health::LocksFailUntil(Onset::Contention, _));
            replicas.has_long_lock = shared.has_long_lock();
            replicas.answer(request)
        }
        Some(Onset::Refusal) => reply(Outcome::Failed(Failure::Unavailable { needed: 2, alive: 1 })),
        Some(Onset::UnseenContention) => reply(Outcome::Failed(Failure::Overloaded)),
        Some(Onset::LostRequest | Onset::Contention) => None,
        Some(Onset::LostReply | Onset::LostCommitReply) => {
            replicas.answer(request);
            None
        }
    };
    // Several transactions are admitted at once.
    let config = Config { requests_max: config.requests_max.max(64), ..config };
    fake::run_with(config, coordinator, async |store, caller, fake| {
        let mut record = fake::record();
        record.linearizable.insert(KeyspaceId(1));
        fake.join(record);
        let service = Rc::new(RedisService::new(store.clone()));
        let outage = Outage { service: Rc::downgrade(&service), ..outage };
        let connect = || {
            let client = service.clients.add(store.config().reported_address());
            let session = Session::new(service.clone(), client, Some(caller.clone()));
            let (near, far) = tokio::io::duplex(1 << 20);
            let connection = RedisConnection::new(session, far, store.sockets().watch_nothing());
            outage.connections.borrow_mut().spawn_local(async { _ = connection.run().await });
            Client { stream: BufReader::new(near), fake }
        };
        let mut worker = connect();
        let mut other = connect();
        other.run("RPUSH jobs a b").await;
        timeout(TEST_TIME_MAX, test(&mut worker, &mut other, &outage)).await.expect("a reply is missing");
    });
}

async fn send(client: &mut Client<'_>, input: &str) {
    client.stream.write_all(input.as_bytes()).await.unwrap();
}

/// Everything that a client receives until its connection closes.
async fn remaining_output(client: &mut Client<'_>) -> String {
    let mut output = String::new();
    client.stream.read_to_string(&mut output).await.unwrap();
    output
}

fn popped(item: &'static str) -> Frame {
    Frame::Array(vec![Frame::bulk("jobs"), Frame::bulk(item)])
}

#[test]
fn block_outwaits_an_outage_only_within_a_raised_max_wait() {
    for (wait_max_s, succeeds) in [(2, false), (10, false), (30, true)] {
        let config = Config { wait_max: Duration::from_secs(wait_max_s), ..fake::config() };
        run_with(config, async |worker, _, outage| {
            outage.begin(Onset::Refusal, 20);
            let reply = worker.exec(["HSET unacked job a", "ZADD index 1 job"].map(request)).await;
            assert_eq!(is_error(&reply, "NOREPLICAS"), !succeeds, "{reply:?}");
            assert_eq!(reply == Frame::Array(vec![Frame::Integer(1); 2]), succeeds);
        });
    }
}

#[test]
fn blocking_command_outwaits_an_outage_beyond_its_own_timeout() {
    for (line, expected) in [
        ("BLPOP jobs 1", popped("a")),
        ("BRPOPLPUSH jobs active 1", Frame::bulk("b")),
        ("BLPOP empty 1", Frame::Null),
    ] {
        run(async |worker, _, outage| {
            outage.begin(Onset::Refusal, 7);
            let sent = Instant::now();
            assert_eq!(worker.run(line).await, expected, "{line}");
            assert_eq!(sent.elapsed().as_secs(), 7, "{line}");
        });
    }
}

#[test]
fn blocked_client_outwaits_each_short_outage() {
    run(async |worker, other, outage| {
        other.run("DEL jobs").await;
        send(worker, "BLPOP jobs 0\n").await;
        for _ in 0..2 {
            sleep(Duration::from_secs(3)).await;
            outage.begin(Onset::Refusal, 6);
            sleep(Duration::from_secs(7)).await;
        }
        other.run("RPUSH jobs c").await;
        assert_eq!(worker.read().await, popped("c"));
    });
}

#[test]
fn long_outage_closes_the_connection_of_a_blocking_command() {
    run(async |worker, _, outage| {
        worker.run("INCR earlier").await;
        outage.begin(Onset::Refusal, 30);
        let sent = Instant::now();
        send(worker, "BLPOP jobs 1\n").await;
        assert_eq!(remaining_output(worker).await, "");
        assert_eq!(sent.elapsed().as_secs_f64().round(), 8.0);
    });
    run(async |worker, _, outage| {
        send(worker, "BLPOP empty 0\n").await;
        sleep(Duration::from_secs(1)).await;
        outage.begin(Onset::Refusal, 30);
        assert_eq!(remaining_output(worker).await, "");
    });
}

#[test]
fn shutdown_during_an_outage_closes_the_connection_of_a_blocking_command() {
    for onset in [Onset::Refusal, Onset::LostReply] {
        run(async |worker, _, outage| {
            outage.begin(onset, 30);
            send(worker, "BLPOP jobs 0\n").await;
            sleep(Duration::from_secs(1)).await;
            outage.stop_gateway().await;
            assert_eq!(remaining_output(worker).await, "");
        });
    }
}

#[test]
fn blocking_command_keeps_its_error_in_a_pipeline_with_other_writes() {
    run(async |worker, _, outage| {
        send(worker, "INCR n\nBLPOP empty 0\n").await;
        assert_eq!(worker.read().await, Frame::Integer(1));
        sleep(Duration::from_secs(1)).await;
        outage.begin(Onset::Refusal, 30);
        assert!(is_error(&worker.read().await, "NOREPLICAS"));
        send(worker, "BLPOP empty 0\nINCR n\n").await;
        assert!(is_error(&worker.read().await, "ERR"));
    });
}

#[test]
fn pop_takes_nothing_after_its_input_has_ended() {
    for (onset, code) in [(Onset::LostRequest, "-UNKNOWN"), (Onset::Refusal, "-NOREPLICAS")] {
        run(async |worker, other, outage| {
            outage.begin(onset, 2);
            send(worker, "BLPOP jobs 0\n").await;
            sleep(Duration::from_secs(1)).await;
            worker.stream.shutdown().await.unwrap();
            assert!(remaining_output(worker).await.starts_with(code));
            sleep(Duration::from_secs(10)).await;
            assert_eq!(other.run("LLEN jobs").await, Frame::Integer(2));
        });
    }
}

#[test]
fn block_that_cannot_lock_its_keys_fails_instead_of_running_per_key() {
    for (onset, seconds_max) in [(Onset::Contention, 35), (Onset::Refusal, 4), (Onset::LostRequest, 4)] {
        run(async |producer, _, outage| {
            outage.fail_locks(onset, 50);
            let sent = Instant::now();
            let reply = producer.exec(["SET job:c queued", "RPUSH jobs c"].map(request)).await;
            assert!(is_error(&reply, "TRYAGAIN") || is_error(&reply, "NOREPLICAS"), "{reply:?}");
            assert!(sent.elapsed().as_secs() <= seconds_max, "{:?}", sent.elapsed());
            assert_eq!(producer.run("EXISTS job:c").await, Frame::Integer(0));
            assert_eq!(producer.run("LLEN jobs").await, Frame::Integer(2));
        });
    }
}

#[test]
fn stopping_node_removes_data_only_in_the_transaction_of_its_pushes() {
    run(async |worker, _, outage| {
        let deletes: String = (0..KEYS_MAX).map(|number| format!("DEL {number}\n")).collect();
        worker.fake.batches.take();
        worker.fake.is_holding.set(true);
        send(worker, &format!("MULTI\nDEL jobs\nRPUSH moved a\n{deletes}EXEC\n")).await;
        sleep(Duration::from_millis(100)).await;
        outage.service.upgrade().unwrap().clients.stop();
        worker.fake.release();
        remaining_output(worker).await;
        let batches = worker.fake.batches.borrow();
        let writes = batches.iter().flatten().filter_map(|request| match request {
            ClientRequest::Execute(execute) if !execute.request.is_read() => Some(&execute.request),
            _ => None,
        });
        let writes = Vec::from_iter(writes);
        assert!(!writes.is_empty() && writes.iter().all(|write| write.transaction().is_some()));
    });
}

#[test]
fn block_outwaits_the_backpressure_of_a_collection_that_blocks_are_filling() {
    run(async |loader, _, _| {
        let large = format!("HSET users ada {}", "x".repeat(300_000));
        assert!(!loader.exec([large.as_str(), "INCR count"].map(request)).await.is_error());
        for line in ["MULTI", "HSET users bob x", "INCR count"] {
            loader.run(line).await;
        }
        loader.fake.is_holding.set(true);
        send(loader, "EXEC\n").await;
        sleep(Duration::from_secs(20)).await;
        loader.fake.release();
        assert_eq!(loader.read().await, Frame::Array([1, 2].map(Frame::Integer).into()));
    });
}

#[test]
fn pipeline_of_blocks_is_not_cut_off_while_their_requests_are_prompt() {
    run(async |client, _, _| {
        client.fake.delay.set(Duration::from_millis(400));
        send(client, &"MULTI\nINCR a\nINCR b\nEXEC\n".repeat(5)).await;
        client.stream.shutdown().await.unwrap();
        for count in 1..=5 {
            for _ in ["OK", "QUEUED", "QUEUED"] {
                client.read().await;
            }
            assert_eq!(client.read().await, Frame::Array(vec![Frame::Integer(count); 2]));
        }
    });
}
