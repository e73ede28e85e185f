//! The event log of a run. It is always hashed, so that runs can be compared, and optionally kept as text.

use xxhash_rust::xxh3::xxh3_64;

/// The hash and count of all events, and optionally their descriptions.
#[derive(Debug)]
pub(crate) struct EventLog {
    hash: u64,
    events: u64,
    lines: Option<Vec<String>>,
}

impl EventLog {
    pub fn new(keeps_lines: bool) -> EventLog {
        EventLog { hash: 0, events: 0, lines: keeps_lines.then(Vec::new) }
    }

    /// Adds an event at virtual time `at` to the hash.
    pub fn event(&mut self, at: u64, kind: u64, content: &[u8]) {
        self.events += 1;
        let mixed = (self.hash ^ at).wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(23) ^ kind;
        self.hash = if content.is_empty() { mixed } else { mixed.rotate_left(17) ^ xxh3_64(content) };
    }

    /// Appends a line of text. Calls `line` only if text is kept.
    pub fn line(&mut self, at: u64, line: impl FnOnce() -> String) {
        if let Some(lines) = &mut self.lines {
            lines.push(format!("{:>6}.{:06} {}", at / 1_000_000, at % 1_000_000, line()));
        }
    }

    /// The hash of all events so far.
    pub fn hash(&self) -> u64 {
        self.hash
    }

    /// The number of events so far.
    pub fn events(&self) -> u64 {
        self.events
    }

    /// The text of the log; empty if none was kept.
    pub fn into_lines(self) -> Vec<String> {
        self.lines.unwrap_or_default()
    }
}
