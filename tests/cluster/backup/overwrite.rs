//! `restore --overwrite` replaces each backed-up key's whole value in every kind of keyspace, even if the key
//! has versions from a clock that runs ahead.

use super::path_in;
use super::samples::Samples;
use anser_model::{Hlc, KeyspaceName, Level, RequestId};
use anser_proto::client::{ClientReply, ClientRequest, ContextArg, Outcome, PutRequest};
use anser_proto::{Body, Role};
use anser_quic::{ClientEndpoint, Credentials};
use anser_testkit::ledger::name;
use anser_testkit::{SOON, TestCluster, block_on};
use std::time::{SystemTime, UNIX_EPOCH};

/// Nodes accept a timestamp up to a second after a key's newest, so a series of writes can run far ahead.
const STEP_MS: u64 = 900;
const STEPS: u64 = 60;

/// Writes versions of a key, the last of which is nearly a minute in the future.
async fn write_ahead(cluster: &TestCluster, keyspace: &str, key: &str) {
    let profile = cluster.profile();
    let endpoint = ClientEndpoint::new(Credentials::load(&profile.ca, &profile.cert, &profile.key).unwrap());
    let connection = endpoint.connect(profile.addresses[0], SOON).await.unwrap();
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    for step in 1..=STEPS {
        let put = PutRequest {
            keyspace: KeyspaceName::new(keyspace).unwrap(),
            key: name(key),
            rid: RequestId { writer: now.as_nanos(), seq: step },
            issued: Hlc::from_ms(u64::try_from(now.as_millis()).unwrap() + step * STEP_MS),
            expires: None,
            body: anser_model::VersionBody::Value("from the future".into()),
            context: ContextArg::Sibling,
            level: Some(Level::All),
            retry: false,
        };
        let reply = connection.call(Role::Coordinator, Body::Client(ClientRequest::Put(Box::new(put))), SOON);
        let reply = reply.await;
        assert!(
            matches!(reply, Ok(Body::ClientReply(ClientReply { outcome: Outcome::Put(_), .. }))),
            "{reply:?}"
        );
    }
}

#[test]
fn overwrite_replaces_whole_values_despite_clock_skew_and_rules_for_blind_writes() {
    let cluster = TestCluster::start();
    let file = path_in(cluster.scratch(), "backup");
    let mut samples = Samples::write(&cluster, "default");
    cluster.cli(&format!("backup {file}")).exits(0);
    samples.0.insert(b"other".into(), vec![(b"stays".into(), None)]);
    for (keyspace, property) in [
        ("supersede", "--blind supersede"),
        ("sibling", "--blind sibling"),
        ("reject", "--blind reject"),
        ("latest", "--conflicts last_write_wins"),
    ] {
        cluster.cli(&format!("keyspace create {keyspace} {property}")).exits(0);
        cluster.cli(&format!("put {keyspace}/other stays --context none")).exits(0);
        let restore = format!("restore {file} --keyspace default --into {keyspace}");
        cluster.cli(&restore).refused(5, &["already holds keys", "--overwrite"]);
        cluster.cli(&format!("get {keyspace}/text")).exits(1);
        block_on(async {
            tokio::join!(write_ahead(&cluster, keyspace, "text"), write_ahead(&cluster, keyspace, "cart"))
        });
        let mut expected = samples.clone();
        if keyspace == "latest" {
            expected.0.values_mut().for_each(|versions| *versions = versions.split_off(versions.len() - 1));
        }
        for _ in 0..2 {
            let output = cluster.cli(&format!("{restore} --overwrite")).exits(0);
            assert_eq!(output.err.contains("2 keys had siblings"), keyspace == "latest", "{}", output.err);
            expected.check(&cluster, keyspace);
        }
    }
}
