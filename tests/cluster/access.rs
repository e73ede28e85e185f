//! Revocations and grants, through the command line and on open SDK connections.

use crate::conditional_writes::create_bank;
use anser_client::linearizable::Command;
use anser_client::{Client, ErrorKind, GetError, GetOptions, Profile, PutError, PutOptions};
use anser_proto::client::{ClientReply, ClientRequest, Outcome};
use anser_proto::{Body, Role};
use anser_quic::{ClientEndpoint, Credentials};
use anser_testkit::ledger::{keyspace, name};
use anser_testkit::{CommandOutput, SOON, TestCluster, block_on, wait_for};
use serde_json::json;
use std::fs;
use std::time::Duration;

/// Issues a certificate, and writes the profile that [`run_as`] uses.
pub fn issue(cluster: &TestCluster, kind: &str, holder: &str) -> Profile {
    let certs = cluster.certs();
    cluster.certify(&format!("{kind} {holder}"));
    let profile =
        fs::read_to_string(cluster.profile_path()).unwrap().replace("/client.", &format!("/{holder}."));
    fs::write(cluster.dir.join(format!("{holder}.toml")), profile).unwrap();
    Profile {
        cert: certs.join(format!("{holder}.pem")),
        key: certs.join(format!("{holder}.key")),
        ..cluster.profile()
    }
}

pub fn run_as(cluster: &TestCluster, holder: &str, command: &str) -> CommandOutput {
    let profile = cluster.dir.join(format!("{holder}.toml"));
    cluster.anser(&command.split(' ').chain(["--profile", profile.to_str().unwrap()]).collect::<Vec<_>>())
}

async fn put(client: &Client) -> Result<(), PutError> {
    let options = PutOptions { timeout: SOON, ..PutOptions::default() };
    client.put(&keyspace(), &name("k"), "v", options).await.map(|_| ())
}

async fn get(client: &Client) -> Result<(), GetError> {
    client
        .get(&keyspace(), &name("k"), GetOptions { timeout: SOON, ..GetOptions::default() })
        .await
        .map(|_| ())
}

/// The format of the ring record that a client receives.
async fn record_format(profile: &Profile) -> u8 {
    let endpoint = ClientEndpoint::new(Credentials::load(&profile.ca, &profile.cert, &profile.key).unwrap());
    let connection = endpoint.connect(profile.addresses[0], SOON).await.unwrap();
    match connection.call(Role::Membership, Body::Client(ClientRequest::DescribeRecord), SOON).await {
        Ok(Body::ClientReply(ClientReply { outcome: Outcome::Record(bytes), .. })) => bytes[0],
        other => panic!("{other:?}"),
    }
}

#[test]
fn grants_limit_a_client_to_its_keyspaces() {
    let cluster = TestCluster::start();
    let profile = issue(&cluster, "client", "web");
    let admin = |command| run_as(&cluster, "operator", command);
    let web = |command| run_as(&cluster, "web", command);
    admin("keyspace create logs").exits(0);
    web("put logs/k v").exits(0);
    block_on(async {
        let client = Client::connect(profile.clone()).await.unwrap();
        assert_eq!(put(&client).await, Ok(()));
        assert_eq!(admin("access grant web default read --json").exits(0).json()["unconfirmed"], json!([]));
        for _ in 0..100 {
            assert_eq!(put(&client).await, Err(PutError::NotAllowed));
        }
        assert_eq!(get(&client).await, Ok(()));
        assert_eq!(record_format(&profile).await, 2, "0.2.0 clients cannot decode a later format");
    });
    assert_eq!(cluster.metric("anser_access_denied_total", &[("reason", "no_grant")]), 100.0);
    let logged = || -> usize {
        let logs = cluster.nodes.iter().map(|node| node.log());
        logs.map(|log| {
            log.lines().filter(|line| line.contains("access denied") && line.contains("web")).count()
        })
        .sum()
    };
    wait_for("a denial is logged", SOON, || logged() > 0);
    assert!(logged() <= cluster.nodes.len(), "the log is rate-limited");

    for command in
        ["get logs/k", "del k", "repair", "access list", "access reset web", "access revoke client"]
    {
        web(command).refused(6, &["certificate"]);
    }
    admin("access grant web missing read").refused(2, &["no keyspace missing"]);
    admin("access grant web logs all").refused(2, &["none, read or write"]);
    admin("access grant web logs write").exits(0);
    web("put logs/k v").exits(0);
    web("get logs/k").exits(0);
    let listed =
        json!([{ "name": "web", "revoked": false, "grants": { "default": "read", "logs": "write" } }]);
    assert_eq!(admin("access list --json").exits(0).json(), json!({ "names": listed, "unconfirmed": [] }));
    admin("access reset web").exits(0);
    web("del k").exits(0);
}

#[test]
fn grants_apply_to_every_command_in_a_linearizable_keyspace() {
    let cluster = TestCluster::start();
    let profile = issue(&cluster, "client", "web");
    let admin = |command| run_as(&cluster, "operator", command);
    let web = |command| run_as(&cluster, "web", command);
    let grant = |command| assert_eq!(admin(command).exits(0).json()["unconfirmed"], json!([]));
    let execute = |commands: Vec<Command>| {
        block_on(async {
            let bank = Client::connect(profile.clone()).await.unwrap().keyspace("bank").with_timeout(SOON);
            bank.execute("k", commands).await.map(drop).map_err(|error| error.kind())
        })
    };
    create_bank(&cluster);
    web("keyspace create locks --mode linearizable").refused(6, &["operator"]);

    grant("access grant web bank write --json");
    web("put bank/k 1 --if-absent").exits(0);
    assert_eq!(block_on(record_format(&profile)), 2, "0.2.0 clients cannot decode a later format");

    grant("access grant web bank read --json");
    assert_eq!(execute(vec![Command::get()]), Ok(()));
    assert_eq!(execute(vec![Command::get(), Command::increment(1)]), Err(ErrorKind::NotAllowed));
    for command in ["put bank/k 2", "put bank/new 2 --if-absent", "del bank/k --if-revision 7"] {
        web(command).refused(6, &["certificate"]);
    }
    assert_eq!(web("get bank/k").exits(0).text(), "1");

    grant("access grant web bank none --json");
    assert_eq!(execute(vec![Command::get()]), Err(ErrorKind::NotAllowed));
    assert_eq!(web("keyspace show bank --json").exits(0).json()["mode"], "linearizable");
}

#[test]
fn revocation_applies_to_open_connections_and_spares_the_last_operator() {
    let cluster = TestCluster::start();
    let admin = |command| run_as(&cluster, "operator", command);
    let profile = issue(&cluster, "operator", "bob");
    run_as(&cluster, "bob", "access revoke bob").refused(2, &["last operator"]);
    admin("access revoke n2").refused(2, &["anser cluster remove n2"]);
    block_on(async {
        let client = Client::connect(profile).await.unwrap();
        assert_eq!(put(&client).await, Ok(()));
        admin("access revoke bob").exits(0);
        assert_eq!(put(&client).await, Err(PutError::NotAllowed));
        let has_closed = |log: String| log.contains("closed a connection");
        let denied_until_closed = async {
            while !cluster.nodes.iter().any(|node| has_closed(node.log())) {
                assert_eq!(get(&client).await, Err(GetError::NotAllowed));
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        };
        tokio::time::timeout(SOON, denied_until_closed).await.unwrap();
        assert_eq!(get(&client).await, Err(GetError::NotAllowed));
    });
    for command in ["get k", "keyspace create x", "access revoke operator", "access reset bob"] {
        run_as(&cluster, "bob", command).refused(6, &["revoked certificate"]);
    }
    assert!(admin("access list").exits(0).text().starts_with("bob: revoked\n"));
}

#[test]
fn revocation_names_absent_members_needs_a_majority_and_survives_restarts() {
    let mut cluster = TestCluster::start_with(&["--no-restart"]);
    issue(&cluster, "client", "leaked");
    cluster.anser(&["keyspace", "create", "logs"]).exits(0);
    cluster.nodes[2].kill();
    let revoked = cluster.anser(&["access", "revoke", "leaked"]).exits(0);
    assert!(revoked.err.starts_with("not confirmed by n3:"), "{revoked:?}");

    cluster.nodes[1].kill();
    cluster.wait_dead(&[1, 2]);
    cluster.anser(&["access", "revoke", "client"]).refused(3, &["access remains", "CA rotation"]);

    cluster.restart();
    let is_confirmed = || cluster.anser(&["access", "list", "--json"]).json()["unconfirmed"] == json!([]);
    wait_for("n3 has the revocation", SOON, is_confirmed);
    run_as(&cluster, "leaked", "put k v").refused(6, &["revoked certificate"]);
    run_as(&cluster, "client", "put k v").exits(0);
}
