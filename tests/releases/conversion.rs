//! Data directories of formats 6 to 11 stay unchanged until every member has been seen at 0.6.0 or later.

use crate::data::{read_back, restore_saved};
use anser_testkit::standalone::StandaloneNode;
use anser_testkit::{READY_WITHIN, Setup, TestNode, binary, block_on, run, wait_for};
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

fn node_command(node: &TestNode) -> Command {
    let mut command = Command::new(binary());
    command.args(["node", "--config"]).arg(node.directory.join("node.toml"));
    command
}

fn start(node: &TestNode) -> StandaloneNode {
    StandaloneNode::launch(node_command(node), node.http, node.directory.join("log"))
}

/// The checksum of every file under `directory`.
fn checksums(directory: &Path) -> BTreeMap<PathBuf, u32> {
    let mut files = BTreeMap::new();
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            files.extend(checksums(&path));
        } else {
            files.insert(path.clone(), crc32c::crc32c(&fs::read(path).unwrap()));
        }
    }
    files
}

/// Gives a directory of a retired format the identity that the end of its roll call would.
pub(crate) fn mark_as_converted(node: &TestNode, format: u32) {
    let identity = node.directory.join("data/identity");
    let text = fs::read_to_string(&identity).unwrap().replace(&format!("format {format}"), "format 12");
    let (fields, _) = text.split_once("crc32c ").unwrap();
    fs::write(identity, format!("{fields}crc32c {:08x}\n", crc32c::crc32c(fields.as_bytes()))).unwrap();
}

#[test]
fn directory_is_unchanged_until_the_last_member_is_seen() {
    for (release, last_has_lost_its_data) in
        [("0.1.0", true), ("0.2.0", false), ("0.3.0", false), ("0.4.0", true), ("0.5.0", false)]
    {
        let cluster = restore_saved(&crate::directory().join(release).join("data.tar.gz"), Setup::default());
        let [first, second, last] = &cluster.nodes[..] else { panic!("the cluster has three nodes") };
        let data = first.directory.join("data");
        let before = checksums(&data);
        let waiting = start(first);
        let _second = start(second);
        wait_for("only the last member is missing", READY_WITHIN, || {
            first.page("/ready")["reason"].as_str().is_some_and(|reason| reason.contains("waiting for n3;"))
        });
        assert!(waiting.log().contains("reinstall the previous release"), "{}", waiting.log());
        waiting.stop();
        assert_eq!(checksums(&data), before, "{release}");

        if last_has_lost_its_data {
            fs::remove_dir_all(last.directory.join("data")).unwrap();
        }
        let _others = [start(first), start(last)];
        cluster.wait_healthy();
        wait_for("the directory has the newest format", READY_WITHIN, || first.has_newest_format());
        block_on(read_back(&cluster));
    }
}

/// The other nodes have crashed just before their conversion, and one of them stays down.
#[test]
fn converted_member_vouches_for_a_member_that_is_down() {
    let cluster = restore_saved(&crate::directory().join("0.4.0/data.tar.gz"), Setup::default());
    let [first, second, last] = &cluster.nodes[..] else { panic!("the cluster has three nodes") };
    mark_as_converted(first, 10);

    let _running = [start(first), start(second)];
    wait_for("the second node has converted its directory", READY_WITHIN, || {
        fs::read_to_string(second.directory.join("data/identity")).unwrap().contains("\nformat 12\n")
    });
    let _last = start(last);
    cluster.wait_healthy();
    block_on(read_back(&cluster));
}

#[test]
fn node_without_space_for_the_migration_exits_before_the_roll_call() {
    let cluster = restore_saved(&crate::directory().join("0.4.0/data.tar.gz"), Setup::default());
    let data = cluster.nodes[0].directory.join("data");
    let before = checksums(&data);
    let mut command = node_command(&cluster.nodes[0]);
    command.env("ANSER_LIMITS_DISK_RESERVE", "1000000GiB");
    run(command, b"").exits(2).reports(&["migrat"]);
    assert_eq!(checksums(&data), before);
}

#[test]
fn node_that_runs_out_of_space_during_the_roll_call_does_not_convert() {
    let cluster = restore_saved(&crate::directory().join("0.4.0/data.tar.gz"), Setup::default());
    let [first, second, last] = &cluster.nodes[..] else { panic!("the cluster has three nodes") };
    let data = first.directory.join("data");
    let waiting = start(first);
    // The file is sparse, so the migration needs 8 TiB but the test does not.
    let tables = fs::File::options().write(true).open(data.join("store/tables/db")).unwrap();
    tables.set_len(8 << 40).unwrap();
    let _others = [start(second), start(last)];
    wait_for("the node refuses to migrate", READY_WITHIN, || waiting.log().contains("to migrate its tables"));
    tables.set_len(0).unwrap();
    assert!(fs::read_to_string(data.join("identity")).unwrap().contains("\nformat 10\n"));
}

#[test]
fn node_with_an_incomplete_directory_exits_with_the_remedy() {
    let cluster = restore_saved(&crate::directory().join("0.4.0/data.tar.gz"), Setup::default());
    let data = cluster.nodes[0].directory.join("data");
    fs::remove_dir_all(data.join("store/tables")).unwrap();
    let before = checksums(&data);
    run(node_command(&cluster.nodes[0]), b"").exits(2).reports(&["the store is missing", "move it away"]);
    assert_eq!(checksums(&data), before);
}
