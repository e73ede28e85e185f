//! The current build starts on a saved data directory with a linearizable keyspace, and finds its registers.
//!
//! `save_registers.sh` created the fixtures. Each kind of register is in an SSTable and in the commit log.

use crate::data::{check_directories, start_saved};
use anser_testkit::{Setup, binary, run};
use serde_json::Value;
use std::fs;
use std::process::Command;

#[test]
fn saved_registers_keep_their_values_revisions_and_contexts() {
    for archive in crate::of_releases("registers.tar.gz") {
        let mut cluster = start_saved(&archive, Setup { words: &["--nodes", "1"], ..Setup::default() });
        assert_eq!(
            cluster.anser(&["keyspace", "show", "bank", "--json"]).exits(0).json()["mode"],
            "linearizable"
        );
        assert_eq!(cluster.anser(&["scan", "bank", "--count"]).exits(0).text().trim(), "4");
        for place in ["table", "log"] {
            for name in ["value", "lasting"].map(|name| format!("{place}-{name}")) {
                let saved = fs::read(cluster.dir.join(format!("{name}.json"))).unwrap();
                let saved: Value = serde_json::from_slice(&saved).unwrap();
                let key = format!("bank/{name}");
                let found = cluster.anser(&["get", &key, "--json"]).exits(0).json();
                assert_eq!((&found["versions"], revision(&found)), (&saved["versions"], revision(&saved)));
                let put = ["put", &key, "new", "--json", "--context", saved["context"].as_str().unwrap()];
                assert!(revision(&cluster.anser(&put).exits(0).json()) > revision(&saved));
                cluster.anser(&put).exits(5);
            }
            for key in ["deleted", "brief"].map(|name| format!("bank/{place}-{name}")) {
                cluster.anser(&["get", &key]).exits(1);
                cluster.anser(&["put", &key, "new", "--if-absent"]).exits(0);
            }
        }
        cluster.stop();
        check_directories(&cluster);
        let mut stat = Command::new(binary());
        stat.args(["store", "stat", "--json"]).arg(cluster.dir.join("n1/data"));
        let stat = run(stat, b"").exits(0).json();
        let keys: u64 =
            stat["tables"].as_array().unwrap().iter().map(|table| table["keys"].as_u64().unwrap()).sum();
        assert!(keys >= 4, "{stat}");
    }
}

fn revision(reply: &Value) -> u64 {
    reply["revision"].as_str().unwrap().parse().unwrap()
}
