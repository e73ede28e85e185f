//! Nodes that start with a join token and no configuration file, against `anser certs serve`.
//!
//! The issuer's refusals and limits are tested in its own crate.

use anser_testkit::standalone::Site;
use anser_testkit::{Running, SOON, free_port, run, wait_for};
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

/// The CA and token of a cluster whose seed is the site's first address.
struct Group {
    site: Site,
    issuer: String,
}

impl Group {
    fn new() -> Group {
        let group = Group { site: Site::new(2), issuer: format!("127.0.0.1:{}", free_port(1)) };
        assert!(group.create_certificates().contains("created join token"));
        group
    }

    fn create_certificates(&self) -> String {
        let options = format!("--address {} --issuer {}", self.site.address(1), self.issuer);
        run(self.command(&format!("certs cluster --cluster shop --dir certs {options}")), b"").exits(0).text()
    }

    fn command(&self, line: &str) -> Command {
        self.site.command(&line.split_whitespace().collect::<Vec<_>>())
    }

    fn start_issuer(&self, options: &str) -> Running {
        let line = format!("certs serve --listen {} --seeds {} {options}", self.issuer, self.site.address(1));
        Running::logged(&mut self.command(&line), self.site.path().join("issuer.log"))
    }

    fn node(&self, options: &str) -> Command {
        self.command(&format!("node --seeds {} --dc dc1 --zone a {options}", self.site.address(1)))
    }

    fn read(&self, file: &str) -> String {
        fs::read_to_string(self.site.path().join(file)).unwrap()
    }

    fn secret(&self) -> String {
        self.read("certs/token").split('.').nth(1).unwrap().to_owned()
    }

    fn wait_logged(&self, file: &str, text: &str) {
        wait_for(&format!("{file} has {text:?}"), SOON, || self.read(file).contains(text));
    }

    fn revoke_token(&self) {
        let tokens = run(self.command("certs token list --ca certs --json"), b"").exits(0).json();
        assert_eq!((&tokens[0]["state"], &tokens[0]["names"]), (&"valid".into(), &"auto-*".into()));
        let id = tokens[0]["id"].as_str().unwrap();
        run(self.command(&format!("certs token revoke {id} --ca certs")), b"").exits(0);
    }
}

#[test]
fn only_a_member_renews_after_its_token_is_revoked() {
    let group = Group::new();
    let site = &group.site;
    let secret = group.secret();
    let issuer = group.start_issuer("--ca certs --valid-for 24s");
    let member = site.start(1, group.node("--token-file certs/token --dir m1"));
    run(
        group.command(&format!(
            "init --profile certs/operator.toml --partitions 16 --seeds {}",
            site.address(1)
        )),
        b"",
    )
    .exits(0);
    let listen = site.address(2);
    let stranger = site.start(2, group.node(&format!("--token-file certs/token --dir m2 --listen {listen}")));
    group.revoke_token();
    let key = group.read("m1/tls/node.key");
    let unrenewed = group.read("m2/tls/node.pem");

    group.wait_logged("n1.log", "loaded new certificates");
    group.wait_logged("issuer.log", "renewed a certificate");
    group.wait_logged("issuer.log", "refused a request: the node is not a member");
    group.wait_logged("n2.log", "with the token: the issuer");
    assert_eq!(group.read("m2/tls/node.pem"), unrenewed);
    assert_eq!(group.read("m1/tls/node.key"), key);
    stranger.stop();
    run(group.node("--token-file certs/token --dir m3"), b"").refused(6, &["the token is revoked"]);
    for log in ["issuer.log", "n1.log", "n2.log", "m1/node.toml"] {
        assert!(!group.read(log).contains(&secret), "{log}");
    }

    // A restart needs neither the issuer nor the token.
    issuer.stop();
    member.stop();
    fs::remove_file(site.path().join("certs/token")).unwrap();
    let _member = site.start(1, group.node("--token-file certs/token --dir m1"));
    let _issuer = group.start_issuer("--ca certs");
    wait_for("the node is ready", SOON, || site.anser(&["health", "--config", "m1/node.toml"]).code == 0);
}

#[test]
fn damaged_files_are_replaced_by_a_renewal_and_by_a_start() {
    let group = Group::new();
    let site = &group.site;
    let _issuer = group.start_issuer("--ca certs");
    let boot = || site.start(1, group.node("--token-file certs/token --dir m1"));
    let operate = |line: &str| {
        run(group.command(&format!("{line} --profile certs/operator.toml")), b"").exits(0);
    };
    let mut member = boot();
    operate(&format!("init --partitions 16 --seeds {}", site.address(1)));
    wait_for("the node is ready", SOON, || member.answers("/ready"));
    let files = ["m1/tls/node.pem", "m1/tls/ca.pem"];
    for file in files {
        site.write(file, "");
    }
    operate("cluster renew-certificates");
    for file in files {
        assert!(group.read(file).contains("BEGIN CERTIFICATE"), "{file}");
    }
    for file in files {
        member.stop();
        site.write(file, "damaged");
        member = boot();
        wait_for("the node is ready again", SOON, || member.answers("/ready"));
    }
}

#[test]
fn node_waits_for_its_issuer_but_not_for_one_of_another_ca() {
    let group = Group::new();
    let log = group.site.path().join("waiting.log");
    let mut node = Running::logged(&mut group.node("--token-file certs/token --dir m1"), log);
    group.wait_logged("waiting.log", "waiting for a certificate: no answer from the issuer");
    run(group.command("leave --config m1/node.toml"), b"").refused(2, &["stopping it is safe"]);
    // The site's own directory has another CA.
    let _issuer = group.start_issuer("--ca .");
    wait_for("the node exits", SOON, || node.try_wait().unwrap().is_some());
    assert_eq!(node.wait().unwrap().code(), Some(6));
    assert!(group.read("waiting.log").contains("is not an issuer of this node's CA, so nothing was sent"));
    group.wait_logged("issuer.log", "a connection failed");
    assert!(!group.read("issuer.log").contains("token"));
}

#[test]
fn token_stays_private_even_in_the_wrong_place() {
    let group = Group::new();
    let token = group.read("certs/token");
    let mode = fs::metadata(group.site.path().join("certs/token")).unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
    assert!(!group.create_certificates().contains("token"));
    assert_eq!(group.read("certs/token"), token, "a second run keeps the token");

    let mut in_environment = group.site.node_command(1);
    in_environment.env("ANSER_TLS_TOKEN_FILE", token.trim());
    for command in [
        group.node(&format!("--dir m1 --token-file {token}")),
        group.node(&format!("--dir m1 --token-file certs/token {token}")),
        group.command("node --config certs/token"),
        group.command(&format!("certs token revoke --ca certs {token}")),
        in_environment,
    ] {
        let output = run(command, b"").exits(2);
        assert!(!output.err.contains(&group.secret()), "{}", output.err);
    }
    assert!(!group.site.path().join("m1").exists());
}

#[test]
fn check_writes_nothing_and_a_foreign_configuration_is_kept() {
    let group = Group::new();
    run(group.node("--check --dir m1 --token-file certs/token"), b"").exits(0);
    run(group.node("--check --dir m1 --token-file ca.pem"), b"").refused(2, &["not a complete join token"]);
    assert!(!group.site.path().join("m1").exists());
    run(group.command("node --token-file certs/token"), b"").refused(2, &["--seeds", "--dc", "--zone"]);
    run(group.command("node --config n1.toml --dc dc2"), b"").refused(2, &["cannot be used with"]);

    group.site.write("node.toml", "[node]\n");
    run(group.node("--dir . --token-file certs/token"), b"").refused(2, &["was not written by this command"]);
    assert_eq!(group.read("node.toml"), "[node]\n");
}
