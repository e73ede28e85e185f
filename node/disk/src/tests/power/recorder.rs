//! Runs power-loss tests with `recorder.c` preloaded, which saves a file's content at each `fsync` and
//! `fdatasync` call, and reads those saved contents back.
//!
//! Invariant: no counter or hook of the store decides what survives a power cut, so a missing sync loses data
//! here as on a real disk. Deliberately absent: the loss of directory entries.

use std::io::ErrorKind;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::Command;

const SOURCE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src/tests/power/recorder.c");
/// The directory of images, and the seed, of a process that runs under the recorder.
const IMAGES: &str = "ANSER_POWER_IMAGES";
const SEED: &str = "ANSER_POWER_SEED";

/// Runs the calling test again for each seed, in a process with the recorder preloaded; there it runs `body`.
/// `ANSER_POWER_SEEDS=100` replaces `seeds` with the first 100.
pub fn for_each_seed(seeds: Range<u64>, body: impl FnOnce(u64)) {
    if let Ok(seed) = std::env::var(SEED) {
        return body(seed.parse().unwrap());
    }
    let scratch = tempfile::tempdir().unwrap();
    let library = scratch.path().join("recorder.so");
    run(Command::new("cc").args(["-shared", "-fPIC", "-pthread", "-O1", SOURCE, "-o"]).arg(&library));
    // The test harness names each thread after its test.
    let test = std::thread::current().name().unwrap().to_owned();
    for seed in std::env::var("ANSER_POWER_SEEDS").map_or(seeds, |count| 0..count.parse().unwrap()) {
        let images = tempfile::tempdir_in(&scratch).unwrap();
        let mut child = Command::new(std::env::current_exe().unwrap());
        child.args(["--exact", &test, "--include-ignored"]).env("LD_PRELOAD", &library);
        run(child.env(IMAGES, images.path()).env(SEED, seed.to_string()));
        assert!(std::fs::read_dir(&images).unwrap().next().is_some(), "{test} recorded no sync");
    }
}

fn run(command: &mut Command) {
    let output = command.output().unwrap();
    let printed = [output.stdout, output.stderr].concat();
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&printed));
}

/// A file's content at its last sync; empty if it was never synced, or has been deleted.
pub fn synced_content(file: &Path) -> Vec<u8> {
    let Ok(file) = file.canonicalize() else { return Vec::new() };
    let name = file.to_str().unwrap().replace('/', "%");
    match std::fs::read(PathBuf::from(std::env::var_os(IMAGES).unwrap()).join(name)) {
        Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
        content => content.unwrap(),
    }
}
