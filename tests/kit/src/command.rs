//! Runs a command to completion and captures its output.

use serde_json::Value;
use std::borrow::BorrowMut;
use std::io::{Read, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// How long a command may run.
const ENDS_WITHIN: Duration = Duration::from_secs(120);

/// A command's output and exit status.
#[derive(Debug)]
pub struct CommandOutput {
    /// The exit status; -1 if a signal killed the command.
    pub code: i32,
    pub out: Vec<u8>,
    pub err: String,
}

impl CommandOutput {
    /// Standard output as text.
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.out).into_owned()
    }

    /// Standard error, without the note that the operator's profile was used.
    pub fn warnings(&self) -> String {
        let lines = self.err.split_inclusive('\n');
        lines.filter(|line| !line.starts_with("note: this command uses the operator's profile")).collect()
    }

    /// Asserts the exit status.
    #[track_caller]
    pub fn exits(self, code: i32) -> CommandOutput {
        assert_eq!(self.code, code, "stdout: {}\nstderr: {}", self.text(), self.err);
        self
    }

    /// Asserts that stderr contains all of `words`.
    #[track_caller]
    pub fn reports(self, words: &[&str]) -> CommandOutput {
        for word in words {
            assert!(self.err.contains(word), "stderr lacks {word:?}: {}", self.err);
        }
        self
    }

    /// Parses standard output as one JSON document.
    #[track_caller]
    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.out).unwrap_or_else(|error| panic!("{error}: {self:?}"))
    }

    /// Asserts a failure with this status, empty stdout, and one line on stderr that contains all of `words`.
    #[track_caller]
    pub fn refused(self, code: i32, words: &[&str]) {
        assert_eq!(self.code, code, "stdout: {}\nstderr: {}", self.text(), self.err);
        assert_eq!(self.text(), "", "a refused command prints nothing on stdout");
        assert_eq!(self.err.trim_end().lines().count(), 1, "a refusal is one line:\n{}", self.err);
        self.reports(words);
    }
}

/// The program under test, which Cargo has built for the running test.
pub fn binary() -> PathBuf {
    let path = std::env::var_os("CARGO_BIN_EXE_anser");
    path.expect("run this test with `cargo test`, or set CARGO_BIN_EXE_anser").into()
}

/// A command that runs the program under test, without a profile.
pub fn program() -> Command {
    let mut command = Command::new(binary());
    command.env_remove("ANSER_PROFILE");
    command
}

/// A command that runs a node from a configuration file.
pub fn node_command(config: impl AsRef<Path>) -> Command {
    let mut command = program();
    command.args(["node", "--config"]).arg(config.as_ref());
    command
}

/// Runs a command with `input` on its standard input.
pub fn run(mut command: impl BorrowMut<Command>, input: &[u8]) -> CommandOutput {
    let piped = command.borrow_mut().stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = piped.spawn().expect("the command starts");
    let mut stdin = child.stdin.take().expect("a pipe");
    let input = input.to_vec();
    let writer = std::thread::spawn(move || {
        // A command that reads no input closes the pipe.
        let _ = stdin.write_all(&input);
    });
    let out = drain(child.stdout.take().expect("a pipe"));
    let err = drain(child.stderr.take().expect("a pipe"));
    let deadline = Instant::now() + ENDS_WITHIN;
    let status = loop {
        if let Some(status) = child.try_wait().expect("the command's status is available") {
            break status;
        }
        if Instant::now() > deadline {
            child.kill().expect("the child process can be killed");
        }
        std::thread::park_timeout(Duration::from_millis(2));
    };
    writer.join().expect("the writer ends");
    let out = out.join().expect("stdout");
    let err = err.join().expect("stderr");
    CommandOutput { code: status.code().unwrap_or(-1), out, err: String::from_utf8_lossy(&err).into_owned() }
}

fn drain(mut pipe: impl Read + Send + 'static) -> JoinHandle<Vec<u8>> {
    std::thread::spawn(move || {
        let mut bytes = Vec::new();
        pipe.read_to_end(&mut bytes).expect("a pipe is read");
        bytes
    })
}
