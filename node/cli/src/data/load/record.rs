//! The output of the JSON and table parsers: each row or its error, with its position in the input.

use crate::data::bulk::Row;
use std::fmt;

/// A row of the input and its position.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Record {
    pub position: Position,
    /// The parsed row, or the reason why it is invalid.
    pub row: Result<Row, String>,
}

/// The position at which a record starts, counted from 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Position {
    /// A line number.
    Line(u64),
    /// The number of an element in a JSON document.
    Element(u64),
}

impl Position {
    /// The number that `--from` takes for this position.
    pub fn number(self) -> u64 {
        match self {
            Position::Line(number) | Position::Element(number) => number,
        }
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Position::Line(number) => write!(f, "line {number}"),
            Position::Element(number) => write!(f, "element {number}"),
        }
    }
}

/// Receives records, and returns false to stop the parser.
pub(super) type Sink<'a> = &'a mut dyn FnMut(Record) -> bool;

/// A quoted and truncated excerpt of the input, for messages.
pub(super) fn excerpt(text: &str) -> String {
    const SHOWN_CHARS_MAX: usize = 40;
    let text = text.trim();
    let more = if text.chars().count() > SHOWN_CHARS_MAX { "…" } else { "" };
    format!("{:?}{more}", text.chars().take(SHOWN_CHARS_MAX).collect::<String>())
}
