//! Runs the command line against the cluster, and measures its time and peak memory.

use anser_benches::servers::Servers;
use anser_testkit::memory::peak_bytes_if_running;
use std::io::{BufWriter, Write};
use std::path::Path;
use std::process::{Child, Stdio};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// The interval at which a command's memory and exit are checked.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// A command that has succeeded.
pub struct Finished {
    /// From the start of the process to its exit.
    pub seconds: f64,
    /// The peak resident memory.
    pub peak_mb: f64,
    pub stdout: String,
}

impl Finished {
    /// A number in the command's JSON output.
    pub fn field(&self, name: &str) -> u64 {
        serde_json::from_str::<serde_json::Value>(&self.stdout).unwrap()[name].as_u64().unwrap()
    }
}

/// Starts a command in `directory`, and watches it on another thread. Its output must fit into a pipe.
pub fn start(servers: &Servers, directory: &Path, line: &str, stdout: Stdio) -> JoinHandle<Finished> {
    let mut command = servers.command();
    command.args(line.split(' ')).current_dir(directory).stdin(Stdio::null()).stdout(stdout);
    let started = Instant::now();
    let child = command.spawn().unwrap();
    std::thread::spawn(move || watch(child, started))
}

/// Runs a command to its end.
pub fn run(servers: &Servers, directory: &Path, line: &str) -> Finished {
    start(servers, directory, line, Stdio::piped()).join().unwrap()
}

/// Starts to load `keys` keys into `default` as fast as possible, without a file.
pub fn fill(servers: &Servers, keys: u64) -> JoinHandle<()> {
    let mut command = servers.command();
    command.args(["load", "-", "--concurrency", "1024", "--timeout", "60s"]);
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::null()).spawn().unwrap();
    std::thread::spawn(move || {
        write_rows(child.stdin.take().unwrap(), keys);
        assert!(child.wait().unwrap().success(), "the load failed");
    })
}

/// Writes the first `keys` keys as JSON lines.
pub fn write_rows(out: impl Write, keys: u64) {
    let mut out = BufWriter::new(out);
    for n in 0..keys {
        writeln!(out, r#"{{"key":"{}","value":"{}"}}"#, anser_benches::load::key(n), crate::value(n))
            .unwrap();
    }
    out.flush().unwrap();
}

fn watch(mut child: Child, started: Instant) -> Finished {
    let mut peak_bytes = 0;
    while child.try_wait().unwrap().is_none() {
        // The kernel keeps the maximum, so only growth in the last interval is missed.
        peak_bytes = peak_bytes_if_running(child.id()).unwrap_or(peak_bytes);
        std::thread::sleep(POLL_INTERVAL);
    }
    let seconds = started.elapsed().as_secs_f64();
    let output = child.wait_with_output().unwrap();
    assert!(output.status.success(), "a command failed");
    Finished { seconds, peak_mb: peak_bytes as f64 / 1e6, stdout: String::from_utf8(output.stdout).unwrap() }
}
