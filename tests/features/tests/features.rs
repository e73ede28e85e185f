//! Checks that the tests turn on no feature that `cargo build` lacks. One such feature would make them
//! compile its crate again, and every crate that depends on it.
#![allow(clippy::expect_used)] // Clippy allows it only inside test functions.

use std::collections::BTreeSet;
use std::process::Command;

/// The packages of a build, each with its features.
fn packages(options: &[&str]) -> BTreeSet<String> {
    let output = Command::new(env!("CARGO"))
        .args(["tree", "--frozen", "--color=never", "--prefix=none", "--format={p} [{f}]"])
        .args(options)
        .current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../.."))
        .output()
        .expect("cargo runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let tree = String::from_utf8_lossy(&output.stdout);
    tree.lines().map(|line| line.trim_end_matches(" (*)").to_owned()).collect()
}

#[test]
fn tests_reuse_the_libraries_of_the_product() {
    let built = packages(&["--edges=no-dev"]);
    let tested = packages(&["--workspace", "--exclude=anser-benches"]);
    let rebuilt: Vec<&String> = built.difference(&tested).collect();
    assert!(
        rebuilt.is_empty(),
        "the tests add features to these packages; list them in tests/features/Cargo.toml: {rebuilt:#?}"
    );
}
