//! The current build starts on a saved data directory with value tables, and finds its values.
//!
//! `save_values.sh` created the fixtures. They have flushed, relocated, overwritten and deleted values.
//! From release 0.5.0 on, their tables are in volumes.

use crate::data::{check_directories, start_saved};
use anser_testkit::{Setup, binary, run};
use std::process::Command;

const VALUE_BYTES: usize = 1_000_000;
/// The letter that fills each value. Its key is that letter in lower case.
const LETTERS: &str = "BCDEFgHIJ";

#[test]
fn saved_value_tables_are_readable() {
    for archive in crate::of_releases("values.tar.gz") {
        let mut cluster = start_saved(&archive, Setup { words: &["--nodes", "1"], ..Setup::default() });
        cluster.anser(&["get", "a"]).exits(1);
        for letter in LETTERS.chars() {
            let value = cluster.anser(&["get", &letter.to_lowercase().to_string()]).exits(0).text();
            assert!(value == letter.to_string().repeat(VALUE_BYTES), "{letter}");
        }
        cluster.stop();
        check_directories(&cluster);
        let mut check = Command::new(binary());
        check.args(["store", "check", "--json"]).arg(cluster.dir.join("n1/data"));
        let report = run(check, b"").exits(0).json();
        assert!(report["value_tables"].as_u64() >= Some(2), "{report}");
    }
}
