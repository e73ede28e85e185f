//! Certificate renewal and CA rotation without a restart.

use anser_client::{Client, Profile, PutOptions};
use anser_testkit::ledger::{keyspace, name};
use anser_testkit::standalone::Site;
use anser_testkit::{SOON, TestCluster, TestNode, block_on, wait_for};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use std::{fs, thread};

/// Validity of the renewed certificates; differs from that of the initial ones.
const DAYS: u32 = 700;
/// Time within which a client reloads its certificate files.
const CLIENT_RELOAD: Duration = Duration::from_secs(12);

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

/// Creates a second CA in `directory`. Returns one profile per node, which connects only to that node with a
/// client certificate from the new CA.
fn create_second_ca(cluster: &TestCluster, directory: &Path) -> Vec<PathBuf> {
    let called = cluster.nodes[0].page("/api/v1/cluster")["cluster"].as_str().unwrap().to_owned();
    cluster.anser(&["certs", "ca", "--cluster", &called, "--dir", text(directory)]).exits(0);
    cluster.anser(&["certs", "client", "web", "--ca", text(directory), "--dir", text(directory)]).exits(0);
    let profile = |node: &TestNode| {
        let file = directory.join(format!("{}.toml", node.name));
        let tls = "[tls]\nca = \"both.pem\"\ncert = \"web.pem\"\nkey = \"web.key\"\n";
        fs::write(&file, format!("[cluster]\naddresses = [\"{}\"]\n\n{tls}", node.quic)).unwrap();
        file
    };
    cluster.nodes.iter().map(profile).collect()
}

/// Writes through one client until `ends` is set, and returns the number of writes. Panics if a write fails.
fn write_until(profile: Profile, ends: &AtomicBool) -> u64 {
    block_on(async {
        let client = Client::connect(profile).await.unwrap();
        let options = PutOptions { timeout: SOON, ..PutOptions::default() };
        let started = Instant::now();
        let mut writes = 0;
        while !ends.load(Ordering::Relaxed) && started.elapsed() < 4 * SOON {
            client.put(&keyspace(), &name("written"), "v", options.clone()).await.unwrap();
            writes += 1;
        }
        writes
    })
}

#[test]
fn renewal_keeps_modes_and_names_what_it_skips() {
    let site = Site::new(1);
    let certs = |options: &str| {
        let command = format!("certs cluster --cluster shop --dir state --node-volumes volumes {options}");
        site.anser(&command.split(' ').chain(["--member=n1=n1.test:7400"]).collect::<Vec<_>>()).exits(0)
    };
    assert!(!certs("--client billing --member n2=n2.test:7400").text().contains("did not renew"));
    let files = ["n1.pem", "state/client.pem", "state/client.toml", "volumes/n1/tls/node.key"];
    let files = files.map(|file| site.path().join(file));
    files.iter().for_each(|file| fs::set_permissions(file, fs::Permissions::from_mode(0o640)).unwrap());

    assert!(certs("--days 30").text().contains("did not renew billing.pem: pass --client billing"));
    let report = certs("--json").json();
    let skipped: Vec<_> = report["skipped"].as_object().unwrap().keys().collect();
    assert_eq!(skipped, ["billing.pem", "volumes/n2/tls/node.pem"]);
    site.anser(&["certs", "renew", "n1"]).exits(0);
    for file in files {
        assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o640, "{}", file.display());
    }
}

#[test]
fn ca_is_rotated_while_the_cluster_serves() {
    let cluster = TestCluster::start();
    let certs = cluster.certs();
    let other = cluster.scratch().join("other");
    let before = cluster.pids();
    let profiles = create_second_ca(&cluster, &other);
    let is_let_in = |profile: &PathBuf| cluster.anser(&["get", "k", "--profile", text(profile)]).code == 0;
    cluster.anser(&["put", "k", "v"]).exits(0);

    // Phase 1: the nodes trust both CAs.
    let old = fs::read(certs.join("ca.pem")).unwrap();
    let new = fs::read(other.join("ca.pem")).unwrap();
    let both = [old, new.clone()].concat();
    fs::write(other.join("both.pem"), &both).unwrap();
    assert!(!profiles.iter().any(is_let_in));
    fs::write(certs.join("ca.pem"), &both).unwrap();
    wait_for("clients of the new CA are accepted", SOON, || profiles.iter().all(is_let_in));

    // Phase 2: the nodes, and a client that keeps writing, switch to certificates from the new CA.
    let ends = AtomicBool::new(false);
    let own = cluster.scratch().join("own");
    let hold = |files: [PathBuf; 3]| {
        for (file, name) in files.iter().zip(["ca", "cert", "key"]) {
            fs::copy(file, own.join(name)).unwrap();
        }
    };
    fs::create_dir(&own).unwrap();
    let Profile { addresses, cert, key, .. } = cluster.profile();
    hold([other.join("both.pem"), cert, key]);
    let profile = Profile { addresses, ca: own.join("ca"), cert: own.join("cert"), key: own.join("key") };
    let expiries = || {
        let expiry = |node: &TestNode| node.metric("anser_certificate_expiry_seconds", &[]);
        cluster.nodes.iter().map(expiry).collect::<Vec<f64>>()
    };
    let first = expiries();
    thread::scope(|scope| {
        let writes = scope.spawn(|| write_until(profile, &ends));
        for node in &cluster.nodes {
            let days = DAYS.to_string();
            let ca = text(&other);
            let dir = text(&certs);
            let words = ["certs", "renew", &node.name, "--ca", ca, "--dir", dir, "--days", &days];
            cluster.anser(&words).exits(0);
        }
        let is_shown = || {
            cluster.anser(&["put", "k", "v"]).exits(0);
            expiries().iter().zip(&first).all(|(now, first)| now != first)
        };
        wait_for("the nodes present the new certificates", SOON, is_shown);
        hold(["both.pem", "web.pem", "web.key"].map(|file| other.join(file)));
        thread::sleep(CLIENT_RELOAD);

        // Phase 3: the nodes trust only the new CA.
        fs::write(certs.join("ca.pem"), &new).unwrap();
        // A client that connects just before the reload is disconnected, and retries until its timeout.
        let old_client = || cluster.anser(&["get", "k", "--consistency", "one", "--timeout", "2s"]).code;
        wait_for("clients of the old CA are refused", SOON, || matches!(old_client(), 6 | 7));
        assert!(profiles.iter().all(is_let_in));
        ends.store(true, Ordering::Relaxed);
        assert!(writes.join().unwrap() > 0);
    });
    assert_eq!(cluster.pids(), before, "no node restarted");
}
