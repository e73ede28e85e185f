//! What releases promised, asked of today's build: commands and pages, stored data, the SDK.
//!
//! Each release has a folder here, named after it, that never changes again: `interface.txt` (all that scripts and
//! dashboards can rely on), `data.tar.gz` (a cluster's folder that it wrote), `sdk.rs` (a program against its client),
//! `node.toml` (all its settings). How a new release gets its own stands in CONTRIBUTING.md. Deliberately absent: nodes of two builds in one cluster; that is
//! `replace_nodes.py`, which is run before a release.

// A test says what went wrong by panicking, also outside of the functions that are tests themselves.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing)]

/// The harness of the tests of real clusters. What it has for them alone is not used here.
#[path = "../cluster"]
#[allow(dead_code, unused_imports)]
mod cluster {
    pub mod harness;
}
mod data;
mod interface;
mod sdk;
mod settings;

use cluster::harness;
use std::fs;
use std::path::PathBuf;

/// The files of this name, the oldest release's first. One that is still to come has its stored data alone.
fn of_releases(name: &str) -> Vec<PathBuf> {
    let entries =
        fs::read_dir(directory()).expect("this folder").map(|entry| entry.expect("an entry").path());
    let mut files: Vec<PathBuf> = entries.map(|path| path.join(name)).filter(|path| path.exists()).collect();
    files.sort();
    assert!(!files.is_empty(), "no release has a {name}");
    files
}

/// Where they are.
fn directory() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("tests/releases")
}
