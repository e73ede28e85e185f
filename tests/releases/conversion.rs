//! Data directories of 0.1.0 and 0.2.0 stay unchanged until every member has been seen at a later release.

use crate::data::restore_saved;
use anser_testkit::standalone::StandaloneNode;
use anser_testkit::{READY_WITHIN, Setup, TestNode, binary, wait_for};
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

fn start(node: &TestNode) -> StandaloneNode {
    let mut command = Command::new(binary());
    command.args(["node", "--config"]).arg(node.directory.join("node.toml"));
    StandaloneNode::launch(command, node.http, node.directory.join("log"))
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

#[test]
fn directory_is_unchanged_until_the_last_member_is_seen() {
    for (release, last_has_lost_its_data) in [("0.1.0", true), ("0.2.0", false)] {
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
    }
}
