//! Keeps stored data from controlling the terminal on which it is shown.
//!
//! Invariant: a pipe or a file receives the exact bytes. On a terminal, the escapes are those of JSON, so a
//! document keeps its meaning. JSON itself escapes only the characters below the space.

use std::borrow::Cow;
use std::io::{self, IsTerminal};
use std::sync::LazyLock;

static STDOUT_IS_TERMINAL: LazyLock<bool> = LazyLock::new(|| io::stdout().is_terminal());
static STDERR_IS_TERMINAL: LazyLock<bool> = LazyLock::new(|| io::stderr().is_terminal());

/// Whether stdout is a terminal.
pub fn to_terminal() -> bool {
    *STDOUT_IS_TERMINAL
}

/// The bytes to write to stdout. They must not end within a character.
pub fn for_stdout(bytes: &[u8]) -> Cow<'_, [u8]> {
    if to_terminal() { Cow::Owned(escape(bytes).into_bytes()) } else { Cow::Borrowed(bytes) }
}

/// The text to write to stderr.
pub(super) fn for_stderr(text: &str) -> Cow<'_, str> {
    if *STDERR_IS_TERMINAL { Cow::Owned(escape(text.as_bytes())) } else { Cow::Borrowed(text) }
}

fn escape(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        for char in chunk.valid().chars() {
            if controls_terminal(char) {
                text += &format!("\\u{:04x}", u32::from(char));
            } else {
                text.push(char);
            }
        }
        text.extend(chunk.invalid().escape_ascii().map(char::from));
    }
    text
}

/// Line feeds and tabs only lay text out. The Unicode ranges separate lines, or change the direction of text.
fn controls_terminal(char: char) -> bool {
    match char {
        '\n' | '\t' => false,
        '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}' => true,
        _ => char.is_control(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_controls_and_invalid_bytes_are_escaped() {
        let plain = "é \\ \"👩\u{200d}💻\"\tb\n";
        assert_eq!(escape(plain.as_bytes()), plain);
        assert_eq!(escape(b"\x1b[2J\r\x07\x9b"), r"\u001b[2J\u000d\u0007\x9b");
    }

    #[test]
    fn escaped_json_has_the_same_meaning() {
        let value = "\\\u{7f}\u{9b}2J\u{202e}\x1b\n";
        let shown = escape(&serde_json::to_vec(value).unwrap());
        assert!(shown.bytes().all(|byte| byte.is_ascii_graphic()), "{shown}");
        assert_eq!(serde_json::from_str::<String>(&shown).unwrap(), value);
    }
}
