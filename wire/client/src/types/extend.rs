//! Writes and compares a large collection piece by piece.
//!
//! Invariant: a piece is added only to a collection with exactly the earlier pieces' number of elements. A
//! repeated piece therefore adds nothing, and a missing one is noticed.

use super::place::Place;
use super::stored::StoredCollection;
use crate::codec::IntoBytes;
use crate::error::{Error, ErrorKind, Result};
use crate::handle::KeyspaceHandle;
use anser_model::types::operation::{
    Collection, Command, Comparison, End, KeyCommand, Kind, ListCommand, MapCommand, Presence, Reply, Score,
    SetCommand, SortedSetCommand, StreamCommand,
};

impl KeyspaceHandle {
    /// Adds one of the [pieces](Self::collection_pieces) of a collection, in a linearizable keyspace.
    /// `offset` is the number of elements in the earlier pieces. It is safe to repeat, and keeps the expiry
    /// time.
    ///
    /// # Errors
    /// [`ErrorKind::Conflict`] if the key has another number of elements, and does not have the piece
    /// already.
    pub async fn extend_collection(
        &self,
        key: impl IntoBytes,
        piece: &StoredCollection,
        offset: u64,
    ) -> Result<()> {
        let place = Place::new(&self.target, key);
        let elements = piece.elements();
        let replies = place.run([Command::Key(KeyCommand::Observe), length(elements.kind())]).await?;
        if let [Reply::Observed(revision), Reply::Integer(length)] = replies
            && length.unsigned_abs() == offset
        {
            match place.run([Command::Key(KeyCommand::Require(revision)), addition(elements)]).await? {
                [_, Reply::Integer(_) | Reply::Done] => return Ok(()),
                [_, Reply::Skipped] => {}
                [_, other] => return Err(place.error_of(other, true)),
            }
        }
        let (keyspace, key) = place.names()?;
        if self.find_piece(key, piece, offset).await?.is_some() {
            return Ok(());
        }
        let message = format!(
            "{keyspace}/{key} does not have the {offset} elements that precede this piece; nothing was \
             changed; stop other writers, and start again with the first piece"
        );
        Err(Error::new(ErrorKind::Conflict, message))
    }

    /// The length of a collection, if it has all elements of a piece. A list must have them from index
    /// `offset`.
    pub async fn find_piece(
        &self,
        key: impl IntoBytes,
        piece: &StoredCollection,
        offset: u64,
    ) -> Result<Option<u64>> {
        // A stream always has a header, but only the last piece counts it.
        let header = u64::from(piece.elements().has_stream_header());
        let (read, expected) = lookup(piece.elements(), offset);
        match Place::new(&self.target, key).run([read, length(piece.elements().kind())]).await? {
            [found, Reply::Integer(length)] if found == expected => Ok(Some(length.unsigned_abs() + header)),
            _ => Ok(None),
        }
    }
}

fn length(kind: Kind) -> Command {
    match kind {
        Kind::List => Command::List(ListCommand::Length),
        Kind::Set => Command::Set(SetCommand::Length),
        Kind::SortedSet => Command::SortedSet(SortedSetCommand::Length),
        Kind::Stream => StreamCommand::CountRecords.into(),
        Kind::Map | Kind::String => Command::Map(MapCommand::Length),
    }
}

fn addition(elements: &Collection) -> Command {
    match elements.kind() {
        Kind::List => {
            let items = elements.contents().cloned().collect();
            Command::List(ListCommand::Push { end: End::Back, items, needs_key: false })
        }
        Kind::Set => Command::Set(SetCommand::Add(elements.names().cloned().collect())),
        Kind::SortedSet => Command::SortedSet(SortedSetCommand::Add {
            members: elements.scored(),
            presence: Presence::Any,
            comparison: Comparison::Any,
            counts_changed: false,
        }),
        Kind::Stream => StreamCommand::Extend(elements.clone()).into(),
        Kind::Map | Kind::String => Command::Map(MapCommand::Set(elements.iter().cloned().collect())),
    }
}

/// A read of the elements, and its reply if the collection has them.
fn lookup(elements: &Collection, offset: u64) -> (Command, Reply) {
    let names = || elements.names().cloned().collect();
    let contents = elements.contents().cloned();
    match elements.kind() {
        Kind::List => {
            let first = i64::try_from(offset).unwrap_or(i64::MAX);
            let last = first.saturating_add_unsigned(elements.len() as u64) - 1;
            (Command::List(ListCommand::Range(first, last)), Reply::Items(contents.collect()))
        }
        Kind::Set => (Command::Set(SetCommand::Contains(names())), Reply::Integers(vec![1; elements.len()])),
        Kind::SortedSet => {
            let scores = contents.map(|score| Score::from_bytes(&score)).collect();
            (Command::SortedSet(SortedSetCommand::Scores(names())), Reply::OptionalScores(scores))
        }
        Kind::Stream => (StreamCommand::Contains(elements.clone()).into(), Reply::Integer(1)),
        Kind::Map | Kind::String => {
            (Command::Map(MapCommand::Get(names())), Reply::OptionalItems(contents.map(Some).collect()))
        }
    }
}
