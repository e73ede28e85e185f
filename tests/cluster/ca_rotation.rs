//! A CA rotation through the issuer, in the steps of the manual.

use anser_client::{Client, Profile};
use anser_testkit::ledger::{Load, Plan};
use anser_testkit::standalone::{Site, StandaloneNode};
use anser_testkit::{
    CommandOutput, READY_WITHIN, Running, SOON, block_on, free_port, http_get, run, wait_for,
};
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::process::Command;
use std::time::{Duration, Instant};
use std::{fs, thread};

/// The time within which a client reloads its files. A client shows no sign of having done so.
const CLIENT_RELOAD: Duration = Duration::from_secs(12);
const ROTATED_WITHIN: Duration = Duration::from_secs(300);
const RENEW: &str = "cluster renew-certificates --json";

/// Three machines with a join token, and their issuer.
struct Fleet {
    site: Site,
    seeds: String,
    issuer: SocketAddr,
    metrics: SocketAddr,
}

impl Fleet {
    fn new() -> Fleet {
        let site = Site::new(3);
        let seeds = [1, 2, 3].map(|node| site.address(node)).join(",");
        let issuer = SocketAddr::from(([127, 0, 0, 1], free_port(2)));
        let metrics = SocketAddr::new(issuer.ip(), issuer.port() + 1);
        let line = format!("certs cluster --cluster shop --dir certs --address {seeds} --issuer {issuer}");
        let fleet = Fleet { site, seeds, issuer, metrics };
        fleet.anser(&line).exits(0);
        fleet
    }

    fn command(&self, line: &str) -> Command {
        self.site.command(&line.split_whitespace().collect::<Vec<_>>())
    }

    fn anser(&self, line: &str) -> CommandOutput {
        run(self.command(line), b"")
    }

    fn as_operator(&self, line: &str) -> CommandOutput {
        self.anser(&format!("{line} --profile certs/operator.toml"))
    }

    fn read(&self, file: &str) -> String {
        fs::read_to_string(self.site.path().join(file)).unwrap()
    }

    /// The issuer's only seed is the machine that will be off, so the issuer must remember the others.
    fn start_issuer(&self) -> Running {
        let addresses = format!("--listen {} --metrics {}", self.issuer, self.metrics);
        let line = format!("certs serve --ca certs {addresses} --seeds {}", self.site.address(3));
        let issuer = Running::logged(&mut self.command(&line), self.site.path().join("issuer.log"));
        wait_for("the issuer listens", SOON, || http_get(self.metrics, "/metrics").is_some());
        issuer
    }

    fn boot(&self, node: u16) -> StandaloneNode {
        let own = format!("--dir m{node} --listen {}", self.site.address(node));
        let line = format!("node --token-file certs/token --seeds {} --dc dc1 --zone a {own}", self.seeds);
        self.site.start(node, self.command(&line))
    }

    fn client_profile(&self) -> Profile {
        let path = |file: &str| self.site.path().join("certs").join(file);
        let addresses = self.seeds.split(',').map(|seed| seed.parse().unwrap()).collect();
        Profile { addresses, ca: path("ca.pem"), cert: path("client.pem"), key: path("client.key") }
    }

    /// Forces a renewal, which `count` members must complete alike. Returns the report of one of them.
    fn renew(&self, count: usize) -> Value {
        let report = self.as_operator(RENEW).exits(0).json();
        let members = report["members"].as_array().unwrap();
        let renewed: Vec<&Value> = members.iter().filter(|member| member["renewal"] == "renewed").collect();
        assert_eq!(renewed.len(), count, "{report}");
        for field in ["signed_by", "trusts"] {
            assert!(renewed.iter().all(|member| member[field] == renewed[0][field]), "{report}");
        }
        renewed[0].clone()
    }

    /// Rotates the CA of the two running members. Returns the issuer, and the new CA's fingerprint.
    fn rotate(&self, old_ca: &Value) -> (Running, Value) {
        self.anser("certs ca --cluster shop --dir new").exits(0);
        self.site.write("certs/ca.pem", &[self.read("certs/ca.pem"), self.read("new/ca.pem")].concat());
        let issuer = self.start_issuer();
        let trusting = self.renew(2);
        assert_eq!(trusting["signed_by"], *old_ca);
        assert_eq!(trusting["trusts"].as_array().unwrap().len(), 2);

        for holder in ["operator", "client"] {
            self.anser(&format!("certs renew {holder} --ca new --dir certs")).exits(0);
        }
        thread::sleep(CLIENT_RELOAD);

        issuer.stop();
        self.site.write("certs/ca.key", &self.read("new/ca.key"));
        let issuer = self.start_issuer();
        let new_ca = self.renew(2)["signed_by"].clone();
        assert_ne!(new_ca, *old_ca);

        issuer.stop();
        self.site.write("certs/ca.pem", &self.read("new/ca.pem"));
        let issuer = self.start_issuer();
        assert_eq!(self.renew(2)["trusts"], json!([new_ca]));
        (issuer, new_ca)
    }
}

#[track_caller]
fn assert_metric(address: SocketAddr, start: &str) {
    let (_, page) = http_get(address, "/metrics").unwrap();
    assert!(page.lines().any(|line| line.starts_with(start)), "{start} in {page}");
}

#[test]
#[ignore = "outwaits long timers"]
fn ca_is_rotated_under_load_and_a_member_that_was_off_follows() {
    let fleet = Fleet::new();
    let issuer = fleet.start_issuer();
    let nodes = [1, 2, 3].map(|node| fleet.boot(node));
    fleet.as_operator(&format!("init --partitions 16 --seeds {}", fleet.seeds)).exits(0);
    wait_for("the nodes are ready", READY_WITHIN, || nodes.iter().all(|node| node.answers("/ready")));
    let old_ca = fleet.renew(3)["signed_by"].clone();
    let [first, _second, off] = nodes;
    let key = fleet.read("m3/tls/node.key");
    off.stop();

    issuer.stop();
    fleet.as_operator(&format!("{RENEW} --node nobody")).refused(2, &["not a member"]);
    assert!(fleet.as_operator(RENEW).exits(3).text().contains("no answer from the issuer"));
    assert_metric(first.http, "anser_certificate_renewal_failing 1");

    let plan = Plan { writers: 4, pause: Duration::from_millis(10), ..Plan::default() };
    let load = Load::start(fleet.client_profile(), "rotation", plan);
    load.await_writes(20);
    let started = Instant::now();
    let (_issuer, new_ca) = fleet.rotate(&old_ca);
    let duration = started.elapsed();
    assert_metric(first.http, "anser_certificate_renewal_failing 0");
    assert_metric(fleet.metrics, "anser_issuer_requests_total{kind=\"renewal\",outcome=\"issued\"} 2");

    let outdated = fleet.boot(3);
    let advice = "put a token of the new CA";
    wait_for("the member asks for a new token", READY_WITHIN, || {
        outdated.log().contains(advice)
            && http_get(outdated.http, "/ready").is_some_and(|(_, page)| page.contains(advice))
    });
    outdated.stop();

    // The member keeps its name although the new token has another prefix.
    let options = format!("--issuer {} --prefix next --out certs/token", fleet.issuer);
    fleet.anser(&format!("certs token create --ca certs {options}")).exits(0);
    assert_metric(fleet.metrics, "anser_issuer_token_expiry_timestamp_seconds{token=");
    let returned = fleet.boot(3);
    wait_for("the member renews", SOON, || returned.log().contains("the issuer has renewed"));
    wait_for("the member is ready", READY_WITHIN, || returned.answers("/ready"));
    let report = fleet.as_operator("cluster certificates --json").exits(0).json();
    for member in report["members"].as_array().unwrap() {
        assert_eq!(member["signed_by"], new_ca, "{report}");
        assert_eq!(member["trusts"], json!([new_ca]), "{report}");
    }
    assert_eq!(fleet.read("m3/tls/node.key"), key);

    load.await_writes(20);
    let ledger = load.end();
    // A writer makes two writes for each read.
    let requests = 3 * ledger.reads;
    println!("rotated the CA in {duration:.1?}; {} of {requests} requests failed", ledger.failures.len());
    ledger.assert_no_errors();
    assert!(duration < ROTATED_WITHIN);
    block_on(async {
        let client = Client::connect(fleet.client_profile()).await.unwrap();
        ledger.check(&client, None).await;
    });
}
