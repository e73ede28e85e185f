//! The two commit logs, for tests that run on both.

use super::TestNode;
use std::fs;

/// A value of `[storage] commit_log`.
#[derive(Clone, Copy)]
pub struct CommitLog {
    name: &'static str,
    /// Its file or directory, within the data directory.
    pub path: &'static str,
}

pub const SLED: CommitLog = CommitLog { name: "sled", path: "store/log/db" };
pub const FILES: CommitLog = CommitLog { name: "files", path: "store/segments" };

impl CommitLog {
    /// The environment variable that selects it.
    pub const fn setting(self) -> (&'static str, &'static str) {
        ("ANSER_STORAGE_COMMIT_LOG", self.name)
    }

    /// Selects it in a node's `node.toml`, for the next start.
    pub fn configure(self, node: &TestNode) {
        let path = node.directory.join("node.toml");
        let text = fs::read_to_string(&path).unwrap();
        fs::write(path, format!("{text}\n[storage]\ncommit_log = \"{}\"\n", self.name)).unwrap();
    }
}
