//! The current build starts on data directories written by earlier releases, and finds all their data.
//!
//! `save_data.sh` created the fixtures; [`written`] repeats the data that it wrote. Contexts issued by a
//! release must still supersede their versions, and no directory may be quarantined and rebuilt.

use anser_client::{Client, ContextArg, GetOptions, Key, KeyspaceName, Level, PutOptions};
use anser_testkit::{READY_WITHIN, Setup, TestCluster, binary, block_on, run, wait_for};
use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

/// Timeout of an operation; generous, since the machine may be busy.
const ANSWERED_WITHIN: Duration = Duration::from_secs(30);
const LARGE_BYTES: usize = 5_000_000;

/// Unpacks a cluster directory saved from a release.
pub fn unpack(saved: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    let mut tar = Command::new("tar");
    tar.arg("-xzf").arg(saved).arg("-C").arg(to);
    run(tar, b"").exits(0);
}

/// A stopped cluster with a saved cluster directory.
pub fn restore_saved(saved: &Path, setup: Setup) -> TestCluster {
    // Replace the directory that the harness created with the saved one.
    let mut cluster = TestCluster::start_as(setup);
    cluster.stop();
    let paths = cluster.nodes.iter().map(|node| node.directory.join("node.toml"));
    let paths = paths.chain(["client.toml", "operator.toml"].map(|profile| cluster.dir.join(profile)));
    let configs: Vec<_> = paths.map(|path| (fs::read(&path).unwrap(), path)).collect();
    fs::remove_dir_all(&cluster.dir).unwrap();
    unpack(saved, &cluster.dir);
    // The saved configurations and profiles name ports that this test has not reserved.
    for (config, path) in configs {
        fs::write(path, config).unwrap();
    }
    renew_certificates(&cluster);
    cluster
}

/// Checks a saved cluster directory offline, starts its nodes, and waits until their tables are in volumes.
pub fn start_saved(saved: &Path, setup: Setup) -> TestCluster {
    let mut cluster = restore_saved(saved, setup);
    check_directories(&cluster);
    cluster.run_dev();
    for node in &cluster.nodes {
        let own = &node.page("/api/v1/cluster")["this_node"];
        assert_eq!(own["set_aside"], serde_json::json!([]), "{} quarantined its data directory", node.name);
    }
    cluster.wait_healthy();
    wait_for("the migration to volumes is complete", READY_WITHIN, || {
        cluster.nodes.iter().all(|node| !node.directory.join("data/store/tables").exists())
    });
    cluster
}

#[test]
fn data_written_by_releases_is_salvaged() {
    for saved in ["data.tar.gz", "data-format-7.tar.gz"].into_iter().flat_map(crate::of_releases) {
        let root = tempfile::tempdir().unwrap();
        unpack(&saved, root.path());
        let anser = |line: &str| {
            let mut command = anser_testkit::program();
            // A container may have no writable temporary directory.
            command.env("TMPDIR", root.path().join("absent"));
            run(command.current_dir(root.path()).args(line.split(' ')), b"").exits(0).json()
        };
        let report = anser("store salvage n1/data salvaged --json");
        assert_eq!(report["complete"], true, "{}: {report}", saved.display());
        assert_ne!(report["keys"], 0, "{}", saved.display());
        assert_eq!(anser("backup --verify salvaged --json")["keys"], report["keys"]);
    }
}

#[test]
fn data_written_by_releases_is_readable() {
    // The second archive comes from a pre-release build of 0.2.0.
    for saved in ["data.tar.gz", "data-format-7.tar.gz"].into_iter().flat_map(crate::of_releases) {
        let mut cluster = start_saved(&saved, Setup::default());
        if let Ok(saved) = fs::read_to_string(cluster.dir.join("access.json")) {
            let listed = cluster.anser(&["access", "list", "--json"]).exits(0).json();
            assert_eq!(listed["names"][0]["name"], "leaked");
            assert_eq!(listed["names"], serde_json::from_str::<serde_json::Value>(&saved).unwrap()["names"]);
        }
        block_on(read_back(&cluster));
        cluster.stop();
        check_directories(&cluster);
    }
}

/// Renews the saved certificates, which may have expired.
fn renew_certificates(cluster: &TestCluster) {
    let certs = cluster.certs();
    for name in cluster.nodes.iter().map(|node| node.name.as_str()).chain(["client", "operator"]) {
        let mut renew = Command::new(binary());
        renew.args(["certs", "renew", name, "--ca"]).arg(&certs).arg("--dir").arg(&certs);
        run(renew, b"").exits(0);
    }
}

/// Verifies the data directories of a stopped cluster, which must have SSTables and commit log records.
pub fn check_directories(cluster: &TestCluster) {
    for node in &cluster.nodes {
        let mut check = Command::new(binary());
        check.args(["store", "check", "--json"]).arg(node.directory.join("data"));
        let report = run(check, b"").exits(0).json();
        assert!(report["tables"].as_u64() > Some(0) && report["log_records"].as_u64() > Some(0), "{report}");
    }
}

/// Every key that was written, and the values that it must have.
fn written() -> BTreeMap<String, Vec<Vec<u8>>> {
    let rows = (1..=100).map(|row| {
        let values = match row {
            1..=10 => Vec::new(),
            41..=80 => vec![format!("the second value of row {row}").into_bytes()],
            _ => vec![format!("the first value of row {row}").into_bytes()],
        };
        (format!("row-{row}"), values)
    });
    let large: Vec<u8> = b"a large value\n".iter().copied().cycle().take(LARGE_BYTES).collect();
    let others: [(&str, &[&[u8]]); 9] = [
        ("cart", &[b"bread, eggs", b"bread, milk"]),
        ("list", &[b"in a table", b"in the log"]),
        ("lasting", &[b"for a century"]),
        ("brief", &[]),
        ("empty", &[b""]),
        ("bytes", &[&[0xff, 0, 1]]),
        ("large", &[&large]),
        ("filler", &[]),
        ("newest", &[b"on two nodes"]),
    ];
    let others =
        others.map(|(key, values)| (key.to_owned(), values.iter().map(|value| value.to_vec()).collect()));
    rows.chain(others).collect()
}

/// Checks all keys of a cluster from a `data.tar.gz`, and resolves its siblings with the saved context.
pub async fn read_back(cluster: &TestCluster) {
    let context = fs::read_to_string(cluster.dir.join("cart.context")).unwrap();
    let client = cluster.client().await;
    // Read at the default level, then from all replicas, one of which missed the newest writes.
    for level in [None, Some(Level::All)] {
        for (key, values) in written() {
            assert!(
                values_of(&client, &key, level).await == values,
                "{key} has the wrong values at level {level:?}"
            );
        }
    }
    let options = PutOptions {
        context: ContextArg::Token(context.trim().to_owned()),
        timeout: ANSWERED_WITHIN,
        ..PutOptions::default()
    };
    let key = Key::new("cart").unwrap();
    client.put(&KeyspaceName::default(), &key, "all three", options).await.unwrap();
    assert_eq!(
        values_of(&client, "cart", None).await,
        [b"all three"],
        "the saved context resolves the siblings"
    );
    client.close().await;
}

async fn values_of(client: &Client, key: &str, level: Option<Level>) -> Vec<Vec<u8>> {
    let options = GetOptions { level, timeout: ANSWERED_WITHIN };
    let key = Key::new(key.to_owned()).unwrap();
    let found = client.get(&KeyspaceName::default(), &key, options).await.unwrap();
    let mut values: Vec<Vec<u8>> = found.versions.iter().map(|version| version.value.to_vec()).collect();
    values.sort();
    values
}
