//! Writes the cluster that `save_transactions.sh` saves, by sending the single steps of transactions.
//!
//! A node finishes a transaction as soon as it has committed it. To prevent that, each key has one replica,
//! and one node is killed before the commits: its keys keep their intents, and the primaries their records.

use super::{EXPECTED_FILE, KEYSPACE, Values};
use anser_model::state::register::Request;
use anser_model::types::operation::{
    Age, Claim, Command, Condition, Expiry, LEASE_MS_FIRST, Reply, TransactionCommand, TransactionId, Value,
};
use anser_model::{Hlc, KeyspaceName, RequestId};
use anser_proto::client::{ClientReply, ClientRequest, Outcome};
use anser_proto::consensus::register::ExecuteRequest;
use anser_proto::{Body, Role};
use anser_quic::{ClientConnection, ClientEndpoint, Credentials};
use anser_testkit::ledger::name;
use anser_testkit::{READY_WITHIN, SOON, Setup, TestCluster, block_on, wait_for};
use futures_util::future::join_all;
use std::time::{Duration, UNIX_EPOCH};
use std::{env, fs, process};
use tempfile::TempDir;

/// The node that is killed before the commits.
const VICTIM: usize = 2;
/// Enough keys for each node to have those that the transactions need.
const KEYS: usize = 80;
/// A key that is not read within this time belongs to the paused node.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// With the smallest memory target, this many bytes cause a flush.
const FILLER_BYTES: usize = 12_000_000;
const BEFORE: &str = "before";
const AFTER: &str = "after";

/// A transaction whose keys all have intents.
struct Staged {
    id: TransactionId,
    primary: String,
    /// The secondaries and their new values. All but the first belong to the victim.
    secondaries: Vec<(String, Option<&'static str>)>,
}

/// Sends the steps of transactions, and notes their outcomes.
struct Driver {
    connection: ClientConnection,
    requests: u64,
    /// Unused keys of the surviving nodes and of the victim, in descending order.
    surviving_keys: Vec<String>,
    victim_keys: Vec<String>,
    expected: Values,
}

#[test]
#[ignore = "writes a fixture for save_transactions.sh"]
fn unfinished_transactions() {
    let binary = env::var_os("ANSER_SAVE_BINARY").expect("ANSER_SAVE_BINARY");
    let target = env::var_os("ANSER_SAVE_TO").expect("ANSER_SAVE_TO");
    let settings = &[("ANSER_LIMITS_MEMORY", "128MiB")];
    let setup = Setup { words: &["--no-restart"], settings, ..Setup::default() };
    let mut cluster = TestCluster::launch(process::Command::new(binary), TempDir::new().unwrap(), setup);
    let create = format!("keyspace create {KEYSPACE} --mode linearizable --replicas dc1=1");
    wait_for("the keyspace is created", READY_WITHIN, || cluster.cli(&create).code == 0);
    cluster.wait_ring_known();

    let expected = block_on(async {
        let mut driver = Driver::start(&cluster).await;
        let flushed = driver.stage_each_kind().await;
        flush(&cluster, &[0, 1, VICTIM]);
        let logged = driver.stage_each_kind().await;
        cluster.nodes[VICTIM].kill();
        driver.commit(flushed).await;
        flush(&cluster, &[0, 1]);
        driver.commit(logged).await;
        driver.expected
    });
    cluster.stop();
    fs::write(cluster.dir.join(EXPECTED_FILE), serde_json::to_vec_pretty(&expected).unwrap()).unwrap();
    fs::rename(&cluster.dir, target).unwrap();
}

/// Moves everything that these nodes have stored so far into SSTables.
fn flush(cluster: &TestCluster, nodes: &[usize]) {
    let flushed_bytes = |node: &usize| cluster.nodes[*node].metric("anser_flush_bytes_total", &[]);
    let before = Vec::from_iter(nodes.iter().map(flushed_bytes));
    cluster.anser_with_input(&["put", "filler"], &vec![0; FILLER_BYTES]).exits(0);
    wait_for("the memtables are flushed", READY_WITHIN, || {
        nodes.iter().map(flushed_bytes).zip(&before).all(|(now, before)| now > *before)
    });
    cluster.cli("del filler").exits(0);
}

impl Driver {
    /// Writes the keys' first values, and finds out which keys the victim has.
    async fn start(cluster: &TestCluster) -> Driver {
        let client = cluster.client().await;
        let bank = client.keyspace(KEYSPACE).text().with_timeout(SOON);
        let keys = Vec::from_iter((0..KEYS).rev().map(|number| format!("key-{number:02}")));
        for key in &keys {
            bank.put(key, BEFORE).await.unwrap();
        }
        let paused = cluster.nodes[VICTIM].pause();
        let reads = join_all(keys.iter().map(|key| bank.get(key).timeout(PROBE_TIMEOUT).send())).await;
        drop(paused);
        cluster.wait_healthy();
        client.close().await;
        let keys_where = |is_read: bool| {
            let found = keys.iter().zip(&reads).filter(|(_, read)| read.is_ok() == is_read);
            found.map(|(key, _)| key.clone()).collect()
        };

        let profile = cluster.profile();
        let credentials = Credentials::load(&profile.ca, &profile.cert, &profile.key).unwrap();
        Driver {
            connection: ClientEndpoint::new(credentials).connect(profile.addresses[0], SOON).await.unwrap(),
            requests: 0,
            surviving_keys: keys_where(true),
            victim_keys: keys_where(false),
            expected: Values::new(),
        }
    }

    /// Stages one transaction that stays undecided, one that is aborted at its primary, and the returned one.
    async fn stage_each_kind(&mut self) -> Staged {
        self.stage().await;
        let aborted = self.stage().await;
        let release = TransactionCommand::Release { id: aborted.id, commits: false };
        assert_eq!(self.send(&aborted.primary, vec![release.into()]).await, [Reply::Done]);
        self.stage().await
    }

    async fn stage(&mut self) -> Staged {
        let origin = self.request_id();
        let id = TransactionId::new(origin, 0);
        let age = Age { began: now(), tiebreak: origin.seq };
        let primary = self.surviving_keys.pop().expect("a key");
        let secondaries = vec![
            (self.surviving_keys.pop().expect("a key"), Some(AFTER)),
            (self.victim_key_after(&primary), Some(AFTER)),
            (self.victim_key_after(&primary), None),
        ];
        for (key, value) in [(primary.clone(), Some(AFTER))].iter().chain(&secondaries) {
            let primary = (*key != primary).then(|| name(&primary));
            let claim = Claim { id, age, primary, lease_ms: LEASE_MS_FIRST };
            let stage = TransactionCommand::Stage { claim, is_first: true };
            assert_eq!(self.send(key, vec![stage.into(), write(*value)]).await[0], Reply::Done);
            self.expected.insert(key.clone(), Some(BEFORE.to_owned()));
        }
        Staged { id, primary, secondaries }
    }

    /// The test reads the keys in descending order, so a secondary must be greater than its primary.
    fn victim_key_after(&mut self, primary: &str) -> String {
        self.victim_keys.retain(|key| key.as_str() > primary);
        self.victim_keys.pop().expect("a key")
    }

    async fn commit(&mut self, Staged { id, primary, secondaries }: Staged) {
        let keys = secondaries.iter().map(|(key, _)| name(key)).collect();
        let commit = TransactionCommand::Commit { id, secondaries: keys };
        assert_eq!(self.send(&primary, vec![commit.into()]).await, [Reply::Committed]);
        self.expected.insert(primary, Some(AFTER.to_owned()));
        self.expected.extend(secondaries.into_iter().map(|(key, value)| (key, value.map(str::to_owned))));
    }

    fn request_id(&mut self) -> RequestId {
        self.requests += 1;
        RequestId { writer: 1, seq: self.requests }
    }

    async fn send(&mut self, key: &str, commands: Vec<Command>) -> Vec<Reply> {
        let request = ExecuteRequest {
            keyspace: KeyspaceName::new(KEYSPACE).unwrap(),
            key: name(key),
            request: Request {
                rid: self.request_id(),
                issued: now(),
                retry: false,
                commands,
                extension: None,
            },
            read_level: None,
            write_level: None,
        };
        let body = Body::Client(ClientRequest::Execute(Box::new(request)));
        match self.connection.call(Role::Coordinator, body, SOON).await {
            Ok(Body::ClientReply(ClientReply { outcome: Outcome::Executed(done), .. })) => done.replies,
            other => panic!("{key}: {other:?}"),
        }
    }
}

fn write(value: Option<&'static str>) -> Command {
    let condition = Condition::None;
    match value {
        Some(text) => Command::Put { value: Value::Bytes(text.into()), expiry: Expiry::Never, condition },
        None => Command::Delete { condition },
    }
}

fn now() -> Hlc {
    Hlc::from_ms(UNIX_EPOCH.elapsed().unwrap().as_millis().try_into().unwrap())
}
