//! Backward compatibility with every release: commands, HTTP endpoints, stored data, settings and the SDK.
//!
//! Each release has an immutable directory here, with `data.tar.gz` (a cluster directory that it wrote),
//! `sdk.rs` (a program that uses its SDK) and `node.toml` (all its settings). The newest also has
//! `interface.txt` (everything that scripts and dashboards can rely on). CONTRIBUTING.md explains how to add
//! a release. Mixed-version clusters are tested by `replace_nodes.py`, which is run before each release.

// Tests report failures by panicking, in helper functions too.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing)]

mod acceptance;
mod aging;
mod chain;
mod confirmations;
mod conversion;
mod damage;
mod data;
mod empty;
mod events;
mod feed;
mod groups;
mod healing;
mod interface;
mod kept;
mod options;
mod pages;
mod policy;
mod queues;
mod registers;
mod repository;
mod sdk;
mod settings;
mod snapshot;
mod sparse;
mod streams;
mod transactions;
mod types;
mod values;

use std::fs;
use std::path::PathBuf;

/// Each release's file of this name, oldest first. An upcoming release has only stored data.
fn of_releases(name: &str) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory())
        .expect("the releases directory")
        .map(|entry| entry.expect("an entry").path());
    let mut files: Vec<PathBuf> = entries.map(|path| path.join(name)).filter(|path| path.exists()).collect();
    files.sort();
    assert!(!files.is_empty(), "no release has a {name}");
    files
}

/// The directory that holds the fixtures of all releases.
fn directory() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("tests/releases")
}
