//! Terminal output: results on stdout, diagnostics on stderr.
//!
//! A closed pipe, as in `anser get k | head -c 1`, is not an error.

pub mod json;
pub mod progress;
mod terminal;
pub mod warnings;

pub use terminal::{for_stdout, to_terminal};

use crate::failure::Failure;
use anser_client::ClusterReply;
use anser_model::NodeId;
use serde::Serialize;
use std::io::{self, ErrorKind, Write};
use time::OffsetDateTime;

/// Writes bytes to stdout. Only a terminal gets escapes in place of control characters.
pub fn bytes(bytes: &[u8]) -> Result<(), Failure> {
    let mut out = io::stdout().lock();
    match out.write_all(&for_stdout(bytes)).and_then(|()| out.flush()) {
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
    let _ignored = writeln!(io::stderr().lock(), "{}", terminal::for_stderr(line));
}

/// A key for a message: shortened, and with its control characters escaped.
pub fn key(key: &anser_client::Key) -> String {
    const SHOWN_CHARS_MAX: usize = 80;
    let text = key.to_string();
    let escaped = |char: char| if char.is_control() { char.escape_debug().to_string() } else { char.into() };
    let more = text.chars().nth(SHOWN_CHARS_MAX).map(|_| "…".to_owned());
    text.chars().take(SHOWN_CHARS_MAX).map(escaped).chain(more).collect()
}

/// A member's name, or the short ID of a node that is no longer a member.
pub fn name_of(cluster: &ClusterReply, node: &NodeId) -> String {
    let member = cluster.members.iter().find(|member| member.node == *node);
    member.map_or_else(|| node.short(), |member| member.name.to_string())
}

/// Writes text with its unprintable characters and invalid bytes escaped.
pub fn write_escaped(out: &mut impl Write, bytes: &[u8]) -> io::Result<()> {
    for chunk in bytes.utf8_chunks() {
        // Escaping quotes would make JSON values hard to read.
        for piece in chunk.valid().split_inclusive(['"', '\'']) {
            let text = piece.trim_end_matches(['"', '\'']);
            write!(out, "{}{}", text.escape_debug(), piece.get(text.len()..).unwrap_or_default())?;
        }
        write!(out, "{}", chunk.invalid().escape_ascii())?;
    }
    Ok(())
}

/// Formats a Unix time as in RFC 3339, or as `?` if it is out of range.
pub fn utc(unix_seconds: u64) -> String {
    let seconds = i64::try_from(unix_seconds).unwrap_or(i64::MAX);
    let Ok(time) = OffsetDateTime::from_unix_timestamp(seconds) else { return "?".to_owned() };
    let (hour, minute, second) = time.to_hms();
    format!("{}T{hour:02}:{minute:02}:{second:02}Z", time.date())
}

/// Like [`utc`], with milliseconds.
pub fn utc_ms(unix_ms: u64) -> String {
    utc(unix_ms / 1000).replace('Z', &format!(".{:03}Z", unix_ms % 1000))
}

/// Formats a table with left-aligned columns.
pub fn table<R: IntoIterator<Item = String>>(headings: &[&str], rows: impl Iterator<Item = R>) -> String {
    let mut all: Vec<Vec<String>> = vec![headings.iter().map(|heading| (*heading).to_owned()).collect()];
    all.extend(rows.map(|row| row.into_iter().collect()));
    let width =
        |column: usize| all.iter().filter_map(|row| row.get(column)).map(String::len).max().unwrap_or(0);
    let line = |row: &Vec<String>| {
        let cells =
            row.iter().enumerate().map(|(column, cell)| format!("{cell:<width$}", width = width(column)));
        cells.collect::<Vec<_>>().join("  ").trim_end().to_owned()
    };
    all.iter().map(line).collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_are_aligned() {
        let rows = [["1", "a"], ["100", "b"]].map(|row| row.map(str::to_owned));
        assert_eq!(table(&["N", "NAME"], rows.into_iter()), "N    NAME\n1    a\n100  b");
    }

    #[test]
    fn control_characters_and_invalid_bytes_are_escaped_for_a_terminal() {
        let mut shown = Vec::new();
        write_escaped(&mut shown, &["é{\"a\"}\x1b[2J\n\t\\\u{9b}\u{202e}".as_bytes(), b"\xff"].concat())
            .unwrap();
        assert_eq!(String::from_utf8(shown).unwrap(), r#"é{"a"}\u{1b}[2J\n\t\\\u{9b}\u{202e}\xff"#);
    }
}
