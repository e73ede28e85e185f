//! Reads a collection of any size, in pieces or element by element.
//!
//! The first request asks for the whole collection. Only its rejection leads to the commands for pieces.

use super::place::Place;
use super::stored::StoredCollection;
use crate::codec::IntoBytes;
use crate::error::{Error, Result, unexpected};
use crate::handle::KeyspaceHandle;
use crate::request::operation::Unfit;
use anser_model::Key;
use anser_model::types::operation::{
    Bookmark, Command, Entry, KeyCommand, Kind, MERGED_BYTES_MAX, PieceCommand, Rejection, Reply, Revision,
    StreamCopy, Value,
};
use bytes::Bytes;
use std::collections::VecDeque;

/// The pieces of one collection. Created by [`KeyspaceHandle::collection_pieces`].
///
/// A collection of up to 4 MiB is one piece. A larger one is **not a snapshot**: an element that exists
/// throughout the read is returned exactly once, and the items of a list are in order. Other elements may or
/// may not be returned. [`Pieces::has_changed`] tells whether that may have happened.
///
/// A stream's groups are read first and its last ID last. A copy therefore repeats deliveries at worst, and
/// reuses no ID.
#[derive(Debug)]
#[must_use = "nothing is read until `next` is called"]
pub struct Pieces {
    place: Place,
    progress: Progress,
    /// The revision of the first piece of a large collection.
    revision: Option<Revision>,
    has_changed: bool,
    copy: StreamCopy,
}

#[derive(Debug)]
enum Progress {
    Unread,
    Paged(Option<Bookmark>),
    Ended,
}

impl KeyspaceHandle {
    /// Reads a collection of any type and size. An absent key has no pieces.
    ///
    /// ```no_run
    /// # use anser_client::{KeyspaceHandle, Result};
    /// # async fn example(from: KeyspaceHandle, to: KeyspaceHandle) -> Result<()> {
    /// let mut pieces = from.collection_pieces("jobs");
    /// let mut offset = 0;
    /// while let Some(piece) = pieces.next().await.transpose()? {
    ///     match offset {
    ///         0 => to.replace_collection("jobs", &piece).await?,
    ///         _ => to.extend_collection("jobs", &piece, offset).await?,
    ///     }
    ///     offset += piece.len();
    /// }
    /// # Ok(()) }
    /// ```
    pub fn collection_pieces(&self, key: impl IntoBytes) -> Pieces {
        Pieces::new(Place::new(&self.target, key))
    }

    /// Continues a read whose earlier pieces came from a snapshot, and so may be of another state.
    pub(crate) fn remaining_pieces(&self, key: &Key, bookmark: Bookmark, copy: StreamCopy) -> Pieces {
        let pieces = self.collection_pieces(key);
        Pieces { progress: Progress::Paged(Some(bookmark)), has_changed: true, copy, ..pieces }
    }
}

impl Pieces {
    fn new(place: Place) -> Pieces {
        Pieces {
            place,
            progress: Progress::Unread,
            revision: None,
            has_changed: false,
            copy: StreamCopy::default(),
        }
    }

    /// Whether the collection was changed or deleted between the pieces read so far. Together they may then
    /// form a state that never existed.
    pub fn has_changed(&self) -> bool {
        self.has_changed
    }

    /// Returns the next piece, which is never empty, or `None` at the end. After an error or a cancellation,
    /// the next call repeats the request.
    pub async fn next(&mut self) -> Option<Result<StoredCollection>> {
        self.read().await.transpose()
    }

    /// Skips the remaining elements, except for the header of a stream.
    #[doc(hidden)]
    pub fn skip_to_header(&mut self) {
        if let Progress::Paged(Some(bookmark)) = &mut self.progress {
            bookmark.after = bookmark.through.clone();
        }
    }

    async fn read(&mut self) -> Result<Option<StoredCollection>> {
        if matches!(self.progress, Progress::Unread)
            && let Some(whole) = self.read_whole().await?
        {
            return Ok(Some(whole));
        }
        // Some pieces of a stream hold only its index. Each one advances the bookmark.
        while matches!(self.progress, Progress::Paged(_)) {
            if let Some(piece) = self.read_piece().await?.filter(|piece| !piece.is_empty()) {
                return Ok(Some(piece));
            }
        }
        Ok(None)
    }

    async fn read_piece(&mut self) -> Result<Option<StoredCollection>> {
        let Progress::Paged(bookmark) = &self.progress else { return Ok(None) };
        let piece = match self.place.run([Command::Piece(PieceCommand::Read(bookmark.clone()))]).await? {
            [Reply::Piece(piece)] => Some(piece),
            // The collection was deleted or replaced, so no element is left to read.
            [Reply::Nil] => None,
            [Reply::Rejected(Rejection::WrongType)] if bookmark.is_some() => None,
            [other] => return Err(self.place.error_of(other, false)),
        };
        let revision = piece.as_ref().map(|piece| piece.summary.revision);
        match bookmark {
            None => self.revision = revision,
            Some(_) => self.has_changed |= revision != self.revision,
        }
        let next = piece.as_ref().and_then(|piece| piece.next.clone());
        self.progress = next.map_or(Progress::Ended, |next| Progress::Paged(Some(next)));
        Ok(piece
            .map(|piece| StoredCollection::new(self.copy.admit(piece.elements), piece.summary.expires_at_ms)))
    }

    async fn read_whole(&mut self) -> Result<Option<StoredCollection>> {
        self.progress = match self.place.run([Command::Key(KeyCommand::Read)]).await? {
            [Reply::Value(Some(Entry { value: Value::Collection(elements), expires_at_ms, .. }))] => {
                let whole = StoredCollection::new(elements, expires_at_ms);
                // New positions can make a list too large to be written back in one request.
                if whole.elements().payload_bytes() <= MERGED_BYTES_MAX || !self.place.is_linearizable() {
                    self.progress = Progress::Ended;
                    return Ok(Some(whole));
                }
                Progress::Paged(None)
            }
            [Reply::Rejected(Rejection::TooManyElements)] => Progress::Paged(None),
            [Reply::Value(None)] => Progress::Ended,
            [Reply::Value(Some(_))] => {
                return Err(self.place.error_of(Reply::Rejected(Rejection::WrongType), false));
            }
            [other] => return Err(self.place.error_of(other, false)),
        };
        Ok(None)
    }
}

/// The elements of one collection, with the guarantees of [`Pieces`]. Only those of a list are in order.
///
/// ```no_run
/// # async fn example(db: anser_client::Client) -> anser_client::Result<()> {
/// let mut players = db.sorted_set("games", "scores").text().scan();
/// while let Some((player, score)) = players.next().await.transpose()? {
///     println!("{player}: {score}");
/// }
/// # Ok(()) }
/// ```
#[derive(Debug)]
#[must_use = "nothing is read until `next` is called"]
pub struct Elements<T> {
    pieces: Pieces,
    kind: Kind,
    buffered: VecDeque<(Bytes, Bytes)>,
    decode: Decode<T>,
}

/// Converts an element's name and content.
type Decode<T> = fn(Bytes, Bytes) -> Result<T, Unfit>;

impl<T> Elements<T> {
    pub(super) fn new(place: &Place, kind: Kind, decode: Decode<T>) -> Elements<T> {
        let pieces = Pieces::new(place.clone());
        Elements { pieces, kind, buffered: VecDeque::new(), decode }
    }

    /// Returns the next element, or `None` at the end. An element that cannot be decoded is an error, and
    /// the next call continues after it. A request that failed is repeated.
    pub async fn next(&mut self) -> Option<Result<T>> {
        self.read().await.transpose()
    }

    async fn read(&mut self) -> Result<Option<T>> {
        if self.buffered.is_empty()
            && let Some(piece) = self.pieces.read().await?
        {
            if piece.elements().kind() != self.kind {
                self.pieces.progress = Progress::Ended;
                let (keyspace, key) = self.pieces.place.names()?;
                return Err(Error::wrong_type(keyspace, key, piece.elements().kind()));
            }
            self.buffered.extend(piece.elements().iter().cloned());
        }
        let Some((name, content)) = self.buffered.pop_front() else { return Ok(None) };
        let (keyspace, key) = self.pieces.place.names()?;
        match (self.decode)(name, content) {
            Ok(element) => Ok(Some(element)),
            Err(Unfit::Decode(codec, why)) => Err(Error::decode(keyspace, key, &codec, &why)),
            Err(_) => Err(unexpected(&"with an invalid element", false)),
        }
    }
}
