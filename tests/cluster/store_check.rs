//! `anser store check` and `store stat` on a real node's data directory: in use, intact, and with each file
//! corrupted.

use anser_testkit::commit_log::{CommitLog, FILES, SLED};
use anser_testkit::{CommandOutput, Setup, TestCluster, program, run};
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

const ROWS: usize = 400;

/// Runs `anser store` with these arguments on `dir`.
pub fn store(words: &[&str], dir: &Path) -> CommandOutput {
    run(program().arg("store").args(words).arg(dir), b"")
}

/// Reads all files under a directory, recursively.
pub fn contents(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut all = BTreeMap::new();
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            all.extend(contents(&path));
        } else {
            all.insert(path.clone(), fs::read(&path).unwrap());
        }
    }
    all
}

#[test]
fn directory_with_sled_log_is_checked_offline() {
    check_offline(SLED);
}

#[test]
fn directory_with_file_log_is_checked_offline() {
    check_offline(FILES);
}

fn check_offline(commit_log: CommitLog) {
    let settings = vec![commit_log.setting()].leak();
    let mut cluster = TestCluster::start_as(Setup { settings, ..Setup::default() });
    let row =
        |number: usize| format!("{{\"key\":\"row-{number:04}\",\"value\":\"value of row {number:04}\"}}");
    let rows: Vec<String> = (0..ROWS).map(row).collect();
    let load = ["load", "-", "--consistency", "all"];
    cluster.anser_with_input(&load, rows.join("\n").as_bytes()).exits(0);
    let node = cluster.nodes[0].directory.clone();
    let data = node.join("data");
    store(&["check"], &data).refused(2, &["in use", "stop"]);
    store(&["stat", "--json"], &data).refused(2, &["in use"]);
    cluster.stop();

    sound(&node, &data);
    stat(&data);
    damaged(&data, commit_log);
}

fn sound(node: &Path, data: &Path) {
    let before = contents(node);
    let report = store(&["check", "--json"], data).exits(0).json();
    assert_eq!((&report["sound"], &report["damaged"]), (&true.into(), &0.into()), "{report}");
    let records = report["log_records"].as_u64().unwrap();
    assert!(records >= ROWS as u64, "{report}");
    for number in ["tables", "blocks", "bytes", "log_segments", "slots"] {
        assert!(report[number].is_u64(), "{number}: {report}");
    }
    let output = store(&["check"], data).exits(0);
    assert!(output.text().starts_with("intact: ") && output.text().lines().count() == 1, "{output:?}");
    assert_eq!(output.err, "", "progress is shown only on a terminal");
    assert!(contents(node) == before, "the check modified or created a file");
    let scratch = node.join("no such directory");
    store(&["check", "--scratch", scratch.to_str().unwrap()], data).refused(2, &["--scratch"]);
    let hint = format!("did you mean {}?", data.display());
    store(&["check"], node).refused(2, &["is not a data directory", &hint]);
    store(&["check"], Path::new("/nowhere")).refused(2, &["/nowhere is not a data directory"]);
}

fn stat(data: &Path) {
    let stat = store(&["stat", "--json"], data).exits(0).json();
    assert!(stat["shards"].as_u64().is_some_and(|shards| shards > 0), "{stat}");
    assert!(stat["partitions"].as_u64().is_some_and(|partitions| partitions > 150), "{stat}");
    let sum = |list: &str, number: &str| -> u64 {
        stat[list].as_array().unwrap().iter().map(|of| of[number].as_u64().unwrap()).sum()
    };
    assert!(sum("segments", "records") >= ROWS as u64, "{stat}");
    assert!(sum("largest_partitions", "keys") > 10, "{stat}");
    let text = store(&["stat"], data).exits(0).text();
    assert!(["SHARD", "LOG SEGMENT", "PARTITION", "SLOT"].iter().all(|head| text.contains(head)), "{text}");
}

fn damaged(data: &Path, commit_log: CommitLog) {
    let value = b"value of row 0123";
    let places_in = |content: &[u8]| -> Vec<usize> {
        (0..content.len().saturating_sub(value.len()))
            .filter(|at| content[*at..].starts_with(value))
            .collect()
    };
    let log = contents(data).into_iter().filter(|(file, _)| file.starts_with(data.join(commit_log.path)));
    let mut log = log.map(|(file, content)| (file, places_in(&content)));
    let (file, places) =
        log.find(|(_, places)| !places.is_empty()).expect("the log contains the value verbatim");
    let flip = |path: &Path, places: &[usize]| {
        let sound = fs::read(path).unwrap();
        let mut content = sound.clone();
        places.iter().for_each(|place| content[*place] ^= 1);
        fs::write(path, content).unwrap();
        let output = store(&["check"], data).exits(2);
        let report = store(&["check", "--json"], data).exits(2).json();
        assert_eq!(report["sound"], false, "{report}");
        let damages = report["damages"].as_array().unwrap();
        assert_eq!(output.text().lines().count(), damages.len() + 1, "one line per corruption: {output:?}");
        assert!(
            output.err.contains("leave the directory in place") && output.err.lines().count() == 1,
            "{output:?}"
        );
        fs::write(path, sound).unwrap();
        output.text()
    };
    flip(&file, &places);
    assert!(flip(&data.join("witness"), &[9]).contains("the witness: checksum mismatch"));
    assert!(flip(&data.join("identity"), &[30]).contains("the identity: checksum mismatch"));
    store(&["check"], data).exits(0);
}
