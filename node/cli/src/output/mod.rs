//! Terminal output: results on stdout, diagnostics on stderr.
//!
//! A closed pipe, as in `anser get k | head -c 1`, is not an error.

pub mod json;
pub mod progress;
pub mod warnings;

use crate::failure::Failure;
use serde::Serialize;
use std::io::{ErrorKind, IsTerminal, Write};

/// Writes raw bytes to stdout.
pub fn bytes(bytes: &[u8]) -> Result<(), Failure> {
    let mut out = std::io::stdout().lock();
    match out.write_all(bytes).and_then(|()| out.flush()) {
        Ok(()) => Ok(()),
        Err(error) if error.kind() == ErrorKind::BrokenPipe => Ok(()),
        Err(error) => Err(Failure::usage(format!("cannot write to stdout: {error}"))),
    }
}

/// Writes a line to stdout.
pub fn line(line: &str) -> Result<(), Failure> {
    bytes(format!("{line}\n").as_bytes())
}

/// Writes a JSON document to stdout, on one line.
pub fn json(document: &impl Serialize) -> Result<(), Failure> {
    let text = serde_json::to_string(document).map_err(Failure::bug)?;
    line(&text)
}

/// Writes a diagnostic line to stderr, ignoring errors.
pub fn note(line: &str) {
    let _ignored = writeln!(std::io::stderr().lock(), "{line}");
}

/// Whether stdout is a terminal.
pub fn to_terminal() -> bool {
    std::io::stdout().is_terminal()
}
