//! Reads a key's content in a snapshot, and reports the pages of a collection that it lacks.
//!
//! Invariant: the root and the edits are fixed, and every page is checked against its reference. All pieces
//! therefore belong to one state of the collection.

use super::Unresolvable;
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use anser_model::types::operation::{
    Bookmark, COMMAND_BYTES_MAX, Command, DecodedImage, Entry, Environment, Piece, PieceCommand, Reply,
    Revision, Summary,
};
use anser_model::types::pages::{Page, PageRef, Pages, one_step};
use bytes::Bytes;

/// After a piece, the loaded pages are freed if they exceed this size.
const KEPT_BYTES_MAX: usize = 8 << 20;

/// Reads use none of these inputs, and nothing has expired at the time 0.
const ENVIRONMENT: Environment = Environment {
    next_revision: Revision(0),
    now_ms: 0,
    default_ttl_ms: None,
    writer: 0,
    value_bytes_max: 0,
    can_page: true,
};

/// The result of a read, or the pages that it needs first.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReadStep<T> {
    /// Pass these pages to [`ContentReader::add_pages`], and repeat the read. They fit one request.
    Load(Vec<PageRef>),
    /// The result.
    Done(T),
}

/// A key's content as a scan returns it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WholeContent {
    /// A string, or a collection of up to [`COMMAND_BYTES_MAX`].
    Entry(Entry),
    /// A larger collection, which must be read in pieces.
    Large(Summary),
}

/// The content of one key, with the pages that have been loaded.
#[derive(Debug)]
pub struct ContentReader {
    content: DecodedImage,
    pages: Pages,
    loaded_bytes: usize,
    /// The pages that the last evaluation lacked, and that have not been requested yet.
    missing: BTreeSet<PageRef>,
}

impl ContentReader {
    /// Starts without pages.
    pub fn new(content: DecodedImage) -> ContentReader {
        ContentReader { content, pages: Pages::default(), loaded_bytes: 0, missing: BTreeSet::new() }
    }

    /// Reads the whole content, unless it is a large collection.
    pub fn whole(&mut self) -> Result<ReadStep<WholeContent>, Unresolvable> {
        match self.evaluate(PieceCommand::ReadUpTo(COMMAND_BYTES_MAX as u64)) {
            ReadStep::Load(pages) => Ok(ReadStep::Load(pages)),
            ReadStep::Done(Reply::Value(Some(entry))) => Ok(ReadStep::Done(WholeContent::Entry(entry))),
            ReadStep::Done(Reply::Summary(summary)) => Ok(ReadStep::Done(WholeContent::Large(summary))),
            ReadStep::Done(_) => Err(Unresolvable::Malformed),
        }
    }

    /// Reads the first piece of a collection, or the piece at a bookmark.
    pub fn piece(&mut self, bookmark: Option<&Bookmark>) -> Result<ReadStep<Piece>, Unresolvable> {
        let piece = match self.evaluate(PieceCommand::Read(bookmark.cloned())) {
            ReadStep::Load(pages) => return Ok(ReadStep::Load(pages)),
            ReadStep::Done(Reply::Piece(piece)) => piece,
            ReadStep::Done(_) => return Err(Unresolvable::Malformed),
        };
        if self.loaded_bytes > KEPT_BYTES_MAX {
            self.pages = Pages::default();
            self.loaded_bytes = 0;
        }
        Ok(ReadStep::Done(*piece))
    }

    /// Abandons a read whose pages are lost, so that the next read does not request them.
    pub fn abandon_read(&mut self) {
        self.missing.clear();
    }

    /// Adds the encoded pages for the references of a [`ReadStep::Load`].
    pub fn add_pages(&mut self, references: &[PageRef], pages: Vec<Bytes>) -> Result<(), Unresolvable> {
        if references.len() != pages.len() {
            return Err(Unresolvable::Malformed);
        }
        for (reference, encoded) in references.iter().zip(pages) {
            let page = Page::decode(reference.id.flush, encoded);
            let page = page.filter(|page| page.reference() == *reference).ok_or(Unresolvable::Malformed)?;
            self.loaded_bytes += page.memory_bytes();
            self.missing.remove(reference);
            self.pages.pinned.insert(page);
        }
        Ok(())
    }

    /// Evaluates a command, but not before the pages that the last evaluation lacked have been loaded.
    fn evaluate(&mut self, command: PieceCommand) -> ReadStep<Reply> {
        if self.missing.is_empty() {
            let (reply, missing) = self.content.read(&Command::Piece(command), &self.pages, &ENVIRONMENT);
            if missing.is_empty() {
                return ReadStep::Done(reply);
            }
            self.missing = missing;
        }
        ReadStep::Load(one_step(self.missing.iter().copied()))
    }
}
