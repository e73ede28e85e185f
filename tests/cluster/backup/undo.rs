//! `--prefix`, `--dry-run` and `--delete-others` return keys to the state of a chain of backup files.

use super::samples::Samples;
use super::{ONE_NODE, path_in};
use anser_testkit::TestCluster;

#[test]
fn other_keys_are_deleted_only_when_confirmed_and_selected() {
    let cluster = TestCluster::start_as(ONE_NODE);
    let [full, file, part] = ["full", "incremental", "part"].map(|name| path_in(cluster.scratch(), name));
    let samples = Samples::write(&cluster, "default");
    cluster.cli("put gone soon").exits(0);
    cluster.cli(&format!("backup {full}")).exits(0);
    cluster.cli("del gone").exits(0);
    cluster.cli(&format!("backup {file} --base {full}")).exits(0);
    cluster.cli(&format!("backup {part} --part 1/2")).exits(0);
    cluster.cli("keyspace create unsaved").exits(0);
    for key in ["text", "text2", "gone", "unsaved/text3"] {
        cluster.cli(&format!("put {key} bad")).exits(0);
    }
    let damaged = cluster.cli("export").exits(0).out;

    let undo = format!("restore {file} --overwrite --delete-others");
    let preview = cluster.cli(&format!("{undo} --dry-run --json")).exits(0).json();
    assert_eq!(preview["restored"], samples.0.len());
    assert_eq!(preview["deleted"], 2);
    cluster.cli(&format!("restore {file} --keyspace default --into new --dry-run")).exits(0);
    cluster.cli("keyspace show new").exits(2);
    cluster.cli(&format!("restore {file} --dry-run")).exits(5);
    cluster.cli(&undo).exits(2).reports(&["delete 2", "not confirmed"]);
    cluster.cli(&format!("{undo} --yes --prefix=")).refused(2, &["prefix is empty"]);
    cluster.cli(&format!("restore {file} --delete-others --yes")).exits(2);
    cluster.cli(&format!("restore {part} --overwrite --delete-others --yes")).refused(2, &["parts"]);
    let piped = ["restore", "-", "--overwrite", "--delete-others", "--yes"];
    cluster.anser_with_input(&piped, &std::fs::read(&full).unwrap()).refused(2, &["pipe"]);
    assert_eq!(cluster.cli("export").exits(0).out, damaged);

    let report = cluster.cli(&format!("{undo} --prefix text --yes --json")).exits(0).json();
    assert_eq!(report["restored"], 1);
    assert_eq!(report["deleted"], 1);
    cluster.cli("get gone").exits(0);
    cluster.anser_with_input(&undo.split(' ').collect::<Vec<_>>(), b"yes\n").exits(0);
    samples.check(&cluster, "default");
    cluster.cli("get gone").exits(1);
    cluster.cli("get unsaved/text3").exits(0);
}
