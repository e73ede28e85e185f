//! A read-only listing of a key's cells, for invariant checks and diagnostics.

use super::{Cell, Content, Deadline};
use crate::hlc::Hlc;
use crate::state::KeyState;
use crate::types::operation::Kind;

/// One cell of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CellInfo<'a> {
    /// The element's type; `None` for a deadline.
    pub kind: Option<Kind>,
    /// The element's name; empty for a counter, a sketch and a deadline.
    pub name: &'a [u8],
    /// The writer that created the cell.
    pub writer: u64,
    /// The timestamp of the command that created the cell.
    pub stamp: Hlc,
    /// The cell's content.
    pub body: CellBody<'a>,
}

/// The content of a cell.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CellBody<'a> {
    /// The content of an element.
    Entry(&'a [u8]),
    /// A writer's increments of an element, in units of 10^-17, or of 2^-64 in a sorted set.
    Share {
        /// The timestamp of the latest increment, and the running total.
        added: (Hlc, i128),
        /// The latest `added` that was removed or overwritten; zero if there is none.
        reset: (Hlc, i128),
        /// Whether the share is fully reset, or older than the blind-write watermark.
        is_spent: bool,
    },
    /// A setting of the key's expiry time.
    Deadline {
        /// The timestamp of the first deadline that this one has replaced; otherwise its own.
        since: Hlc,
        /// The Unix time in milliseconds; `None` if the key does not expire.
        at_ms: Option<u64>,
    },
}

impl KeyState {
    /// The context of the cells: each writer with its latest timestamp, sorted. Empty without cells.
    pub fn seen(&self) -> &[(u64, Hlc)] {
        self.cells.as_ref().map_or(&[], |cells| &cells.seen.0)
    }

    /// The entries and shares, sorted by type, name and timestamp, and then the deadlines. Expiry is not
    /// applied.
    pub fn cells(&self) -> impl Iterator<Item = CellInfo<'_>> {
        let swept = self.swept();
        self.cells.iter().flat_map(move |cells| {
            cells
                .iter()
                .map(move |cell| of_element(cell, swept))
                .chain(cells.deadlines.iter().map(of_deadline))
        })
    }
}

fn of_element(cell: Cell<'_>, swept: Hlc) -> CellInfo<'_> {
    let body = match cell.content {
        Content::Entry(content) => CellBody::Entry(content),
        Content::Share(share) => CellBody::Share {
            added: (share.added.stamp, share.added.units),
            reset: (share.reset.stamp, share.reset.units),
            is_spent: !cell.is_live(swept),
        },
    };
    CellInfo { kind: Some(cell.kind), name: cell.name, writer: cell.dot.writer, stamp: cell.dot.stamp, body }
}

fn of_deadline(&Deadline { dot, since, at_ms }: &Deadline) -> CellInfo<'_> {
    CellInfo {
        kind: None,
        name: &[],
        writer: dot.writer,
        stamp: dot.stamp,
        body: CellBody::Deadline { since, at_ms },
    }
}
