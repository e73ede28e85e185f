//! The commands that read and write several keys in one step, expressed as commands on single keys.
//!
//! Invariant: a request that fails has changed nothing, since only its first write can be rejected. The
//! caller provides the isolation.

use crate::combine::Combine;
use crate::frame::Frame;
use crate::render::plain;
use crate::sketch::{SketchMerge, SketchUnion};
use anser_model::Key;
use anser_model::types::operation::{
    COMMAND_BYTES_MAX, Command, End, Expiry, KeyCommand, ListCommand, Rejection, Reply, SetCommand, Value,
};
use bytes::Bytes;

/// A request on several keys, which needs a transaction unless it [merges sketches](Compound::sketch_merge).
#[derive(Clone, Debug, PartialEq)]
pub struct Compound(pub(crate) Box<Operation>);

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Operation {
    /// `LMOVE` and its variants.
    MoveItem { route: MoveKeys, from: End, to: End },
    /// `SMOVE`.
    MoveMember { route: MoveKeys, member: Bytes },
    /// `RENAME` and `RENAMENX`.
    Rename { route: MoveKeys, replaces: bool },
    /// `COPY`.
    Copy { route: MoveKeys, replaces: bool },
    /// `MSETNX`, with its writes.
    SetIfAllAbsent(Vec<(Key, Command)>),
    /// `PFMERGE`.
    MergeSketches(SketchMerge),
    /// Stores the combined result of some reads.
    Store { destination: Key, reads: Vec<(Key, Command)>, combine: Combine },
}

/// The two keys of a move or copy, which may be equal.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct MoveKeys {
    pub source: Key,
    pub destination: Key,
}

/// The early end of a request.
enum Halt<E> {
    Rejected(Rejection),
    Caller(E),
}

/// Executes one command, and halts if it is rejected.
type Execute<'a, E> = &'a mut dyn FnMut(&Key, Command) -> Result<Reply, Halt<E>>;

impl Compound {
    /// The keys, in the order of the arguments. They may repeat.
    pub fn keys(&self) -> Vec<&Key> {
        match &*self.0 {
            Operation::MoveItem { route, .. }
            | Operation::MoveMember { route, .. }
            | Operation::Rename { route, .. }
            | Operation::Copy { route, .. } => vec![&route.source, &route.destination],
            Operation::SetIfAllAbsent(writes) => writes.iter().map(|(key, _)| key).collect(),
            Operation::MergeSketches(merge) => {
                [&merge.destination].into_iter().chain(&merge.named_sources).collect()
            }
            Operation::Store { destination, reads, .. } => {
                [destination].into_iter().chain(reads.iter().map(|(key, _)| key)).collect()
            }
        }
    }

    /// The list from which the request moves an item. If it is empty, the reply is null and nothing changes.
    pub fn source_list(&self) -> Option<&Key> {
        match &*self.0 {
            Operation::MoveItem { route, .. } => Some(&route.source),
            _ => None,
        }
    }

    /// The ends of the source and of the destination, if the request moves an item between lists.
    pub fn list_ends(&self) -> Option<[End; 2]> {
        match *self.0 {
            Operation::MoveItem { from, to, .. } => Some([from, to]),
            _ => None,
        }
    }

    /// Whether the request moves one element from a collection to another.
    pub fn moves_element(&self) -> bool {
        matches!(*self.0, Operation::MoveItem { .. } | Operation::MoveMember { .. })
    }

    /// The keys of a `PFMERGE`.
    pub fn sketch_merge(&self) -> Option<&SketchMerge> {
        match &*self.0 {
            Operation::MergeSketches(merge) => Some(merge),
            _ => None,
        }
    }

    /// Runs the request through `execute`, and returns its reply. No other client may use its keys meanwhile.
    pub fn run<E>(&self, mut execute: impl FnMut(&Key, Command) -> Result<Reply, E>) -> Result<Frame, E> {
        let execute: Execute<'_, E> = &mut |key, command| match execute(key, command) {
            Ok(Reply::Rejected(why)) => Err(Halt::Rejected(why)),
            result => result.map_err(Halt::Caller),
        };
        let result = match &*self.0 {
            Operation::MoveItem { route, from, to } => route.move_item(*from, *to, execute),
            Operation::MoveMember { route, member } => route.move_member(member, execute).map(flag),
            Operation::Rename { route, replaces: true } => route.rename(true, execute).map(|_| Frame::OK),
            Operation::Rename { route, replaces: false } => route.rename(false, execute).map(flag),
            Operation::Copy { route, replaces } => route.copy(*replaces, execute).map(flag),
            Operation::SetIfAllAbsent(writes) => set_if_all_absent(writes, execute).map(flag),
            Operation::MergeSketches(merge) => merge_sketches(merge, execute),
            Operation::Store { destination, reads, combine } => store(destination, reads, combine, execute),
        };
        match result {
            Ok(frame) => Ok(frame),
            Err(Halt::Rejected(why)) => Ok(why.into()),
            Err(Halt::Caller(error)) => Err(error),
        }
    }
}

impl MoveKeys {
    fn move_item<E>(&self, from: End, to: End, execute: Execute<'_, E>) -> Result<Frame, Halt<E>> {
        let index = if from == End::Front { 0 } else { -1 };
        let item = match execute(&self.source, Command::List(ListCommand::Get(index)))? {
            Reply::Bytes(item) => item,
            other => return Ok(plain(other)),
        };
        let push = ListCommand::Push { end: to, items: vec![item.clone()], needs_key: false };
        execute(&self.destination, Command::List(push))?;
        execute(&self.source, Command::List(ListCommand::Pop { from, count: 1 }))?;
        Ok(Frame::Bulk(item))
    }

    fn move_member<E>(&self, member: &Bytes, execute: Execute<'_, E>) -> Result<bool, Halt<E>> {
        if !exists(&self.source, execute)? {
            return Ok(false);
        }
        let members = || vec![member.clone()];
        // Checks the destination's type, even if there is nothing to move.
        execute(&self.destination, Command::Set(SetCommand::Length))?;
        let found = execute(&self.source, Command::Set(SetCommand::Contains(members())))?;
        let is_member = found == Reply::Integers(vec![1]);
        if is_member && self.source != self.destination {
            execute(&self.destination, Command::Set(SetCommand::Add(members())))?;
            execute(&self.source, Command::Set(SetCommand::Remove(members())))?;
        }
        Ok(is_member)
    }

    fn rename<E>(&self, replaces: bool, execute: Execute<'_, E>) -> Result<bool, Halt<E>> {
        if !exists(&self.source, execute)? {
            return Err(Halt::Rejected(Rejection::NoSuchKey));
        }
        let is_copied = self.source != self.destination && self.copy(replaces, execute)?;
        if is_copied {
            execute(&self.source, Command::Key(KeyCommand::Delete))?;
        }
        Ok(is_copied)
    }

    fn copy<E>(&self, replaces: bool, execute: Execute<'_, E>) -> Result<bool, Halt<E>> {
        if !replaces && exists(&self.destination, execute)? {
            return Ok(false);
        }
        let Reply::Value(Some(entry)) = execute(&self.source, Command::Key(KeyCommand::Read))? else {
            return Ok(false);
        };
        let expiry = entry.expires_at_ms.map_or(Expiry::Never, Expiry::AtMs);
        execute(&self.destination, Command::Key(KeyCommand::Write { value: entry.value, expiry }))?;
        Ok(true)
    }
}

fn set_if_all_absent<E>(writes: &[(Key, Command)], execute: Execute<'_, E>) -> Result<bool, Halt<E>> {
    for (key, _) in writes {
        if exists(key, execute)? {
            return Ok(false);
        }
    }
    // Only its size can get a write rejected, so the largest is tried before the others.
    let largest = writes.iter().max_by_key(|(_, write)| write.payload_bytes());
    for (key, write) in largest.into_iter().chain(writes) {
        execute(key, write.clone())?;
    }
    Ok(true)
}

fn store<E>(
    destination: &Key,
    reads: &[(Key, Command)],
    combine: &Combine,
    execute: Execute<'_, E>,
) -> Result<Frame, Halt<E>> {
    let replies = reads.iter().map(|(key, read)| execute(key, read.clone())).collect::<Result<_, _>>()?;
    let collection = match combine.collection(replies) {
        Ok(collection) => collection,
        Err(error) => return Ok(error),
    };
    if collection.payload_bytes() > COMMAND_BYTES_MAX {
        return Err(Halt::Rejected(Rejection::TooManyElements));
    }
    let length = Frame::count(collection.len());
    let write = KeyCommand::Write { value: Value::Collection(collection), expiry: Expiry::KeyspaceDefault };
    execute(destination, Command::Key(write))?;
    Ok(length)
}

fn merge_sketches<E>(merge: &SketchMerge, execute: Execute<'_, E>) -> Result<Frame, Halt<E>> {
    let mut union = SketchUnion::default();
    for source in merge.sources() {
        match execute(source, SketchUnion::READ) {
            // It must not end the request, since the error of an earlier key takes precedence.
            Err(Halt::Rejected(why)) => union.include(Reply::Rejected(why)),
            result => union.include(result?),
        }
    }
    let (command, render) = union.into_merge();
    Ok(render.frame(execute(&merge.destination, command)?))
}

fn exists<E>(key: &Key, execute: Execute<'_, E>) -> Result<bool, Halt<E>> {
    Ok(execute(key, Command::Key(KeyCommand::Kind))? != Reply::Kind(None))
}

fn flag(is_set: bool) -> Frame {
    Frame::Integer(is_set.into())
}
