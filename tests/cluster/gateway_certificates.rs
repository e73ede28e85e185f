//! A client that checks the server's name can verify a gateway, whichever command has issued its certificate.
//!
//! `tests/clients/quick_start.py` tries stock clients.

use anser_quic::{hosts_of, pem};
use anser_testkit::standalone::Site;
use anser_testkit::{Running, SOON, free_port, run, wait_for};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use std::fs;
use std::io::{self, Read as _, Write as _};
use std::net::TcpStream;
use std::process::Command;
use std::sync::Arc;

fn command(site: &Site, line: &str) -> Command {
    site.command(&line.split_whitespace().collect::<Vec<_>>())
}

fn anser(site: &Site, line: &str) {
    run(command(site, line), b"").exits(0);
}

fn read(site: &Site, file: &str) -> String {
    fs::read_to_string(site.path().join(file)).unwrap()
}

fn hosts(site: &Site, file: &str) -> Vec<String> {
    hosts_of(&read(site, file)).iter().map(ToString::to_string).collect()
}

/// Sends a request to a local port as the client in `certs`, with rustls' own verification of `host`. Returns
/// the start of the reply.
fn ask(site: &Site, port: u16, host: &str, request: &str) -> io::Result<String> {
    let chain = |file| pem::certificates(read(site, file).as_bytes()).unwrap();
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(chain("certs/ca.pem"));
    let key = pem::private_key(read(site, "certs/client.key").as_bytes()).unwrap();
    let config = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots)
        .with_client_auth_cert(chain("certs/client.pem"), key)
        .unwrap();
    let connection = ClientConnection::new(Arc::new(config), host.to_owned().try_into().unwrap()).unwrap();
    let socket = TcpStream::connect(("127.0.0.1", port))?;
    socket.set_read_timeout(Some(SOON))?;
    let mut stream = StreamOwned::new(connection, socket);
    stream.write_all(request.as_bytes())?;
    let mut reply = [0; 5];
    stream.read_exact(&mut reply)?;
    Ok(String::from_utf8_lossy(&reply).into_owned())
}

#[test]
fn gateways_of_a_token_are_verified_at_their_address_and_at_the_hosts_of_the_issuer() {
    let site = Site::new(1);
    let seed = site.address(1);
    let redis = free_port(3);
    let api = redis + 1;
    let listen = format!("127.0.0.1:{}", redis + 2);
    anser(&site, &format!("certs cluster --cluster shop --dir certs --address {seed} --issuer {listen}"));
    let serve = |options: &str| {
        let line = format!("certs serve --ca certs --listen {listen} --seeds {seed} {options}");
        Running::logged(&mut command(&site, &line), site.path().join("issuer.log"))
    };
    let line = format!("node --token-file certs/token --seeds {seed} --dc dc1 --zone a --dir m1 --gateways");
    let boot = || {
        let mut node = command(&site, &line);
        node.env("ANSER_LISTEN_REDIS", format!("127.0.0.1:{redis}"));
        node.env("ANSER_LISTEN_API", format!("127.0.0.1:{api}"));
        site.start(1, node)
    };
    let wait_verified = |host: &str| {
        wait_for(&format!("the gateways are verified as {host}"), SOON, || {
            ask(&site, redis, host, "PING\r\n").is_ok_and(|reply| reply == "+PONG")
                && ask(&site, api, host, "GET / HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n")
                    .is_ok_and(|reply| reply == "HTTP/")
        });
    };
    anser(&site, &format!("{line} --check"));

    // Like a node of 0.6.0, this one gets no address, and then has no certificate for its gateways.
    let issuer = serve("--no-address");
    let node = boot();
    anser(&site, &format!("init --profile certs/operator.toml --partitions 16 --seeds {seed}"));
    wait_for("the node warns", SOON, || node.log().contains("certificate does not name 127.0.0.1"));
    node.stop();
    issuer.stop();
    fs::remove_file(site.path().join("m1/tls/node.gateway.pem")).unwrap();
    anser(&site, &format!("{line} --check"));
    let _node = boot();
    let name = hosts(&site, "m1/tls/node.pem").remove(0);
    wait_verified(&name);

    let _issuer = serve("--host db.example.com,*.nodes.example.com");
    for host in ["127.0.0.1", "db.example.com", "n1.nodes.example.com"] {
        wait_verified(host);
    }
    for host in ["127.0.0.2", "example.com"] {
        let error = ask(&site, redis, host, "PING\r\n").unwrap_err();
        assert!(error.to_string().contains("not valid for name"), "{error}");
    }
    // Clients up to 0.4.0 refuse a second DNS name.
    wait_for("the node's certificate is saved", SOON, || {
        hosts(&site, "m1/tls/node.pem") == [name.as_str(), "127.0.0.1"]
    });
}

#[test]
fn renewal_keeps_the_hosts_of_a_node_unless_others_are_given() {
    let site = Site::new(1);
    anser(&site, "certs node db --host 127.0.0.1 --host db.example.com");
    let first = read(&site, "db.gateway.pem");
    anser(&site, "certs renew db --days 2");
    assert_ne!(read(&site, "db.gateway.pem"), first);
    assert_eq!(hosts(&site, "db.pem"), ["db.site", "127.0.0.1"]);
    assert_eq!(hosts(&site, "db.gateway.pem"), ["db.site", "127.0.0.1", "db.example.com"]);
    anser(&site, "certs renew db --host new.example.com");
    assert_eq!(hosts(&site, "db.pem"), ["db.site", "127.0.0.1"]);
    assert_eq!(hosts(&site, "db.gateway.pem"), ["db.site", "127.0.0.1", "new.example.com"]);
    anser(&site, "certs renew db --host 127.0.0.2");
    for file in ["db.pem", "db.gateway.pem"] {
        assert_eq!(hosts(&site, file), ["db.site", "127.0.0.2"]);
    }
    run(command(&site, "certs renew web --host db.example.com"), b"").refused(2, &["omit --host"]);
    run(command(&site, "certs node bad --host db.example.com:6379"), b"").refused(2, &["without a port"]);
}

#[test]
fn certificates_of_a_cluster_name_the_addresses_of_its_members() {
    let site = Site::new(1);
    let line = "certs cluster --cluster shop --dir certs --node-volumes volumes --member n1=127.0.0.1:7400";
    anser(&site, &format!("{line} --member n2=localhost:7402"));
    assert_eq!(hosts(&site, "volumes/n1/tls/node.pem"), ["n1.shop", "127.0.0.1"]);
    assert_eq!(hosts(&site, "volumes/n2/tls/node.pem"), ["n2.shop"]);
    assert_eq!(hosts(&site, "volumes/n2/tls/node.gateway.pem"), ["n2.shop", "localhost"]);

    anser(&site, &format!("{line} --host db.example.com"));
    let files = ["certs/n1.gateway.pem", "certs/n2.gateway.pem"];
    let before = files.map(|file| read(&site, file));
    let report = run(command(&site, &format!("{line} --days 2")), b"").exits(0).text();
    assert!(!report.contains("gateway"), "{report}");
    for (file, before) in files.into_iter().zip(before) {
        assert_ne!(read(&site, file), before, "{file} is renewed");
    }
    assert_eq!(hosts(&site, "certs/n1.gateway.pem"), ["n1.shop", "127.0.0.1", "db.example.com"]);
}

#[test]
fn former_address_of_a_member_leaves_both_certificates() {
    let site = Site::new(1);
    let line = "certs cluster --cluster shop --dir certs";
    anser(&site, &format!("{line} --member n1=127.0.0.1:7400 --host db.example.com,127.0.0.9"));
    anser(&site, &format!("{line} --member n1=127.0.0.2:7400"));
    assert_eq!(hosts(&site, "certs/n1.pem"), ["n1.shop", "127.0.0.2"]);
    assert_eq!(hosts(&site, "certs/n1.gateway.pem"), ["n1.shop", "127.0.0.2", "db.example.com", "127.0.0.9"]);
}

#[test]
fn client_gets_a_profile_but_never_loses_one() {
    let site = Site::new(1);
    let addresses = |file: &str| -> Vec<String> {
        let profile = anser_client::HostProfile::from_file(site.path().join(file)).unwrap();
        anser_quic::Credentials::load(&profile.ca, &profile.cert, &profile.key).unwrap();
        profile.hosts.iter().map(ToString::to_string).collect()
    };
    anser(&site, "certs cluster --cluster shop --dir certs --member n1=127.0.0.1:7400");
    anser(&site, "certs client billing --ca certs --dir out");
    assert_eq!(addresses("out/billing.toml"), ["127.0.0.1:7400"]);
    anser(&site, "certs renew billing --ca certs --dir out --address 127.0.0.2:7400");
    assert_eq!(addresses("out/billing.toml"), ["127.0.0.1:7400"]);

    // The site's own CA has no profile beside it.
    let output = run(command(&site, "certs operator bob --dir bob"), b"").exits(0);
    assert!(output.err.contains("--address"), "{}", output.err);
    assert!(!site.path().join("bob/bob.toml").exists());
    anser(&site, "certs renew bob --dir bob --address 127.0.0.2:7400,localhost:7400");
    assert_eq!(addresses("bob/bob.toml"), ["127.0.0.2:7400", "localhost:7400"]);
}
