//! Logins, TLS and grants at the gateway, also on open connections.

use super::{AVAILABLE, Connection, Gateways, LINEARIZABLE, Reply, encode};
use anser_testkit::{
    CommandOutput, SOON, Setup, TestCluster, free_port, node_command, program, run, wait_for,
};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpStream};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

pub const TLS: [(&str, &str); 2] =
    [("ANSER_REDIS_CERT", "../certs/n1.pem"), ("ANSER_REDIS_KEY", "../certs/n1.key")];

/// Starts one node, under the system call filters of the systemd unit.
pub fn start(settings: &[(&'static str, &str)]) -> TestCluster {
    let settings: Vec<_> = settings.iter().map(|(name, value)| (*name, &*value.to_string().leak())).collect();
    TestCluster::start_as(Setup {
        words: &["--nodes", "1"],
        settings: settings.leak(),
        alone: false,
        confined: true,
    })
}

pub fn password(file: &Path, words: &str, input: &str) -> CommandOutput {
    run(program().arg("password").args(words.split(' ')).arg("--file").arg(file), input.as_bytes())
}

fn access(cluster: &TestCluster, words: &str) {
    cluster.anser(&["access"].into_iter().chain(words.split(' ')).collect::<Vec<_>>()).exits(0);
}

/// Whether a connection has lost its access. The gateway may also close it.
fn is_shut_out(connection: &mut Connection) -> bool {
    let _ = connection.stream().write_all(&encode(&["GET", "k"]));
    let is_denial = |text: &str| text.starts_with("NOAUTH") || text.starts_with("NOPERM");
    connection.try_reply().is_none_or(|reply| matches!(reply, Reply::Error(text) if is_denial(&text)))
}

#[test]
fn loopback_client_is_named_default_and_follows_its_grants() {
    let cluster = start(&[]);
    let mut redis = Connection::open(cluster.nodes[0].quic);
    redis.expect("SET k v", "OK");
    redis.run("AUTH secret").is_error("ERR", "without any password configured");
    redis.run("AUTH web secret").is_error("WRONGPASS", "");
    redis.expect("SELECT 1", "OK");
    access(&cluster, "grant default default read");
    for line in ["GET k", "SCAN 0", "DBSIZE", "RANDOMKEY"] {
        redis.run(line).is_error("NOPERM", "no read permission for keyspace db1");
    }
    redis.run("SELECT 3").is_error("NOPERM", "db3");
    redis.expect("SELECT 0", "OK");
    for line in ["SET k w", "DEL k", "LPOP k", "FLUSHDB", "FLUSHALL"] {
        redis.run(line).is_error("NOPERM", "no write permission for keyspace default");
    }
    assert!(matches!(redis.call(&["EVAL", "redis.call('DEL', KEYS[1])", "1", "k"]), Reply::Error(_)));
    let checks = "return {redis.acl_check_cmd('GET', KEYS[1]), redis.acl_check_cmd('DEL', KEYS[1])}";
    assert_eq!(redis.call(&["EVAL", checks, "1", "k"]), "[1, nil]");
    access(&cluster, "grant default default write");
    redis.run("FLUSHALL").is_error("NOPERM", "db1");
    redis.expect("GET k", "\"v\"");
    assert!(cluster.nodes[0].metric("anser_access_denied_total", &[("reason", "no_grant")]) >= 10.0);
    access(&cluster, "revoke default");
    assert!(is_shut_out(&mut redis) && is_shut_out(&mut Connection::open(cluster.nodes[0].quic)));
}

#[test]
fn successful_scripts_of_a_reader_are_not_reported_as_denials() {
    let gateways = Gateways::start_as(Setup { words: &["--nodes", "1"], ..Setup::default() });
    let node = &gateways.cluster.nodes[0];
    let denials = || node.metric("anser_access_denied_total", &[("reason", "no_grant")]);
    access(&gateways.cluster, "grant default default read");
    access(&gateways.cluster, &format!("grant default db{LINEARIZABLE} read"));
    let script = "EVAL return(redis.call('EXISTS',KEYS[1])) 1 k";
    for database in [AVAILABLE, LINEARIZABLE] {
        let mut reader = gateways.connect(0, database);
        reader.expect(script, "0");
        reader.expect_pipeline(&[
            ("MULTI", "OK"),
            ("SUNION k other", "QUEUED"),
            (script, "QUEUED"),
            ("EXEC", "[[], 0]"),
        ]);
    }
    assert_eq!(denials(), 0.0);
    assert!(!node.log().contains("access denied"));

    let mut reader = gateways.connect(0, LINEARIZABLE);
    reader.run("EVAL redis.call('INCR',KEYS[1]) 1 k").is_error("NOPERM", "no write permission");
    assert_eq!(denials(), 1.0);
}

#[test]
fn passwords_are_required_reloaded_and_revocable() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("passwords");
    let generated = password(&file, "add web", "").exits(0).text().trim().to_owned();
    password(&file, "add web --stdin", "short").refused(2, &["8 to 512"]);
    password(&file, "remove nobody", "").refused(2, &["no password for nobody"]);
    assert!(!fs::read_to_string(&file).unwrap().contains(&generated));
    assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);
    let advertise = ("ANSER_REDIS_ADVERTISE", "redis.example:16379");
    let cluster = start(&[("ANSER_REDIS_PASSWORD_FILE", file.to_str().unwrap()), advertise]);
    let node = &cluster.nodes[0];
    let login = format!("AUTH web {generated}");

    // Each connection waits for one slow hash at most, since three can outlast its time to log in. The
    // gateway remembers a correct password.
    let unknown = Connection::open(node.quic).run(&format!("AUTH nobody {generated}"));
    Connection::open(node.quic).expect(&login, "OK");
    let mut web = Connection::open(node.quic);
    for line in ["GET k", "SET k v", "SELECT 1", "KEYS *", "INFO", "HELLO 3", "ROLE", "SENTINEL MASTERS"] {
        web.run(line).is_error("NOAUTH", "");
    }
    let wrong = web.run("AUTH web wrong");
    wrong.is_error("WRONGPASS", "");
    assert_eq!(unknown, wrong);
    web.expect(&login, "OK");
    web.expect("SET k v", "OK");
    web.expect("SENTINEL GET-MASTER-ADDR-BY-NAME mymaster", r#"["redis.example", "16379"]"#);
    web.run("RESET");
    web.run("GET k").is_error("NOAUTH", "");
    web.expect(&login, "OK");
    assert_eq!(node.metric("anser_redis_logins_total", &[("outcome", "denied")]), 2.0);

    password(&file, "add default --stdin", "correct-horse\r\n").exits(0);
    assert_eq!(password(&file, "list", "").exits(0).text(), "default\nweb\n");
    let before = fs::read(&file).unwrap();
    let again = password(&file, "add default --stdin --json", "correct-horse").exits(0).json();
    assert!(again["changed"] == false && fs::read(&file).unwrap() == before, "{again}");
    let mut added = None;
    wait_for("the new password is accepted", SOON, || {
        added.insert(Connection::open(node.quic)).run("AUTH correct-horse") == "OK"
    });
    password(&file, "remove default", "").exits(0);
    wait_for("the removed password's login ends", SOON, || is_shut_out(added.as_mut().unwrap()));

    fs::write(&file, "web:plain text").unwrap();
    wait_for("the invalid file is reported", SOON, || node.log().contains("keeps its previous passwords"));
    assert!(!node.log().contains(&generated) && !node.log().contains("plain text"));
    web.expect("GET k", "\"v\"");
    access(&cluster, "revoke web");
    assert!(is_shut_out(&mut web));
    assert_eq!(Connection::open(node.quic).run(&login), wrong);

    let mut second = node_command(node.directory.join("node.toml"));
    second.env("ANSER_REDIS_PASSWORD_FILE", &file).env("ANSER_LISTEN_HTTP", "127.0.0.1:0");
    run(second, b"").refused(2, &["[redis] password_file", "line 1", "anser password add"]);
}

/// A TLS connection that runs commands with one-line replies.
pub struct Secure(pub BufReader<StreamOwned<ClientConnection, TcpStream>>);

impl Secure {
    /// Connects with the certificate `holder.pem` in the cluster's directory of certificates, if any.
    fn open(cluster: &TestCluster, holder: Option<&str>) -> Secure {
        Secure::open_at(cluster, cluster.nodes[0].quic, holder)
    }

    /// The same for any listener of the first node.
    pub fn open_at(cluster: &TestCluster, address: SocketAddr, holder: Option<&str>) -> Secure {
        let read =
            |name: &str| CertificateDer::from_pem_file(cluster.certs().join(format!("{name}.pem"))).unwrap();
        let mut roots = RootCertStore::empty();
        roots.add(read("ca")).unwrap();
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let config =
            ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
        let config = config.with_root_certificates(roots);
        let config = match holder {
            None => config.with_no_client_auth(),
            Some(name) => {
                let key = PrivateKeyDer::from_pem_file(cluster.certs().join(format!("{name}.key"))).unwrap();
                config.with_client_auth_cert(vec![read(name)], key).unwrap()
            }
        };
        let tls = ClientConnection::new(Arc::new(config), "n1.dev".try_into().unwrap()).unwrap();
        let socket = TcpStream::connect(address).unwrap();
        socket.set_read_timeout(Some(SOON)).unwrap();
        Secure(BufReader::new(StreamOwned::new(tls, socket)))
    }

    /// The reply's first word; empty if the connection failed.
    fn run(&mut self, line: &str) -> String {
        let mut reply = String::new();
        let sent = self.0.get_mut().write_all(format!("{line}\r\n").as_bytes());
        let _ = sent.and_then(|()| self.0.read_line(&mut reply));
        reply.split_whitespace().next().unwrap_or_default().to_owned()
    }
}

/// Issues a client certificate of the cluster's CA that names `cluster_name`, and expires after `validity`.
fn issue(cluster: &TestCluster, cluster_name: &str, holder: &str, validity: Option<Duration>) {
    let read = |name| fs::read_to_string(cluster.certs().join(name)).unwrap();
    let ca = read("ca.pem");
    let key = read("ca.key");
    let mut pair = anser_quic::issue(&ca, &key, cluster_name, anser_quic::Kind::Client, holder, 1).unwrap();
    if let Some(validity) = validity {
        pair.certificate = anser_quic::renew_until(&ca, &key, &pair, SystemTime::now() + validity).unwrap();
    }
    fs::write(cluster.certs().join(format!("{holder}.pem")), pair.certificate).unwrap();
    fs::write(cluster.certs().join(format!("{holder}.key")), pair.key).unwrap();
}

#[test]
fn tls_accepts_only_current_client_certificates_of_the_cluster() {
    let cluster = start(&TLS);
    let certs = cluster.certs();
    let other = cluster.certs().join("other");
    let dir = certs.to_str().unwrap();
    let other_dir = other.to_str().unwrap();
    cluster.anser(&["certs", "ca", "--cluster", "dev", "--dir", other_dir]).exits(0);
    cluster.anser(&["certs", "client", "stranger", "--ca", other_dir, "--dir", dir]).exits(0);
    issue(&cluster, "another", "neighbour", None);
    for holder in [None, Some("n1"), Some("stranger"), Some("neighbour")] {
        assert_eq!(Secure::open(&cluster, holder).run("PING"), "", "{holder:?}");
    }
    let mut plain = Connection::open(cluster.nodes[0].quic);
    plain.send(&["PING"]);
    assert_eq!(plain.try_reply(), None);

    issue(&cluster, "dev", "brief", Some(Duration::from_secs(4)));
    let mut brief = Secure::open(&cluster, Some("brief"));
    assert_eq!(brief.run("SET k v"), "+OK");
    wait_for("the log names the client", SOON, || cluster.nodes[0].log().contains("of client brief"));
    let mut client = Secure::open(&cluster, Some("client"));
    access(&cluster, "grant client default read");
    assert_eq!([client.run("EXISTS k"), client.run("DEL k")], [":1", "-NOPERM"]);
    wait_for("the expired certificate's login ends", SOON, || brief.run("EXISTS k") != ":1");

    let served = || {
        let mut connection = Secure::open(&cluster, Some("client"));
        assert_eq!(connection.run("PING"), "+PONG");
        connection.0.get_ref().conn.peer_certificates().unwrap()[0].clone()
    };
    let before = served();
    cluster.certify("renew n1 --days 9");
    wait_for("the renewed certificate is served", SOON, || served() != before);
    assert_eq!(client.run("EXISTS k"), ":1");
    cluster.anser(&["certs", "renew", "n1", "--ca", other_dir, "--dir", dir]).exits(0);
    fs::copy(other.join("ca.pem"), certs.join("ca.pem")).unwrap();
    wait_for("the removed CA's logins end", SOON, || client.run("EXISTS k") != ":1");
}

#[test]
fn tls_client_without_a_certificate_needs_a_password() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("passwords");
    password(&file, "add web --stdin", "correct-horse").exits(0);
    let sentinel = SocketAddr::from(([127, 0, 0, 1], free_port(1)));
    let cluster = start(&[
        TLS[0],
        TLS[1],
        ("ANSER_REDIS_PASSWORD_FILE", file.to_str().unwrap()),
        ("ANSER_LISTEN_SENTINEL", sentinel.to_string().as_str()),
    ]);
    let mut web = Secure::open(&cluster, None);
    let replies =
        ["SET k v", "AUTH default x", "AUTH web correct-horse", "SET k v"].map(|line| web.run(line));
    assert_eq!(replies, ["-NOAUTH", "-WRONGPASS", "+OK", "+OK"]);
    assert_eq!(Secure::open(&cluster, Some("client")).run("EXISTS k"), ":1");
    sentinel_port_needs_the_same_tls_and_login(&cluster, sentinel);
    taken_sentinel_port_fails_the_start(&cluster, sentinel);
}

fn sentinel_port_needs_the_same_tls_and_login(cluster: &TestCluster, address: SocketAddr) {
    const QUESTION: &str = "SENTINEL MASTERS";
    wait_for("the Sentinel port opens", SOON, || TcpStream::connect(address).is_ok());
    let mut web = Secure::open_at(cluster, address, None);
    let lines = [QUESTION, "PSUBSCRIBE *", "AUTH web x", "AUTH web correct-horse", "GET k", QUESTION];
    assert_eq!(lines.map(|line| web.run(line)), ["-NOAUTH", "-NOAUTH", "-WRONGPASS", "+OK", "-ERR", "*1"]);
    assert_eq!(Secure::open_at(cluster, address, Some("client")).run(QUESTION), "*1");

    let mut plain = TcpStream::connect(address).unwrap();
    plain.set_read_timeout(Some(SOON)).unwrap();
    plain.write_all(b"AUTH web correct-horse\r\n").unwrap();
    let mut reply = Vec::new();
    let _ = BufReader::new(plain).read_until(b'\n', &mut reply);
    assert!(!reply.starts_with(b"+OK"));
}

fn taken_sentinel_port_fails_the_start(cluster: &TestCluster, taken: SocketAddr) {
    let mut second = node_command(cluster.nodes[0].directory.join("node.toml"));
    second.env("ANSER_LISTEN_HTTP", "127.0.0.1:0").env("ANSER_LISTEN_REDIS", "127.0.0.1:0");
    second.env("ANSER_LISTEN_SENTINEL", taken.to_string());
    run(second, b"").refused(2, &["[listen] sentinel", "is the port in use?"]);
}
