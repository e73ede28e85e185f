//! The output of the JSON and table parsers: each row or its error, with its position in the input.

use crate::bulk::writer::ImportRow;
use std::fmt;

/// A row of the input and its position.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct InputRecord {
    pub position: InputPosition,
    /// The parsed row, or the reason why it is invalid.
    pub row: Result<ImportRow, String>,
}

/// The position at which a record starts, counted from 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum InputPosition {
    /// A line number.
    Line(u64),
    /// The number of an element in a JSON document.
    Element(u64),
}

impl InputPosition {
    /// The number that `--from` takes for this position.
    pub fn number(self) -> u64 {
        match self {
            InputPosition::Line(number) | InputPosition::Element(number) => number,
        }
    }
}

impl fmt::Display for InputPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            InputPosition::Line(number) => write!(f, "line {number}"),
            InputPosition::Element(number) => write!(f, "element {number}"),
        }
    }
}

/// Receives records, and returns false to stop the parser.
pub(super) type Sink<'a> = &'a mut dyn FnMut(InputRecord) -> bool;

/// A quoted and truncated excerpt of the input, for messages.
pub(super) fn excerpt(text: &str) -> String {
    const SHOWN_CHARS_MAX: usize = 40;
    let text = text.trim();
    let more = if text.chars().count() > SHOWN_CHARS_MAX { "…" } else { "" };
    format!("{:?}{more}", text.chars().take(SHOWN_CHARS_MAX).collect::<String>())
}
