//! `PFCOUNT` and `PFMERGE`, which read sketches as strings and form their union.
//!
//! Invariant: the error of a request is that of its first unsuitable key, as in Redis.

use crate::frame::Frame;
use crate::render::{Render, Shape, sketch_in};
use anser_model::Key;
use anser_model::types::operation::{Command, Reply, StringCommand};
use anser_model::types::sketch::Sketch;

/// The keys of a `PFMERGE`. It needs no transaction, since it writes one key, and only adds to it.
#[derive(Clone, Debug, PartialEq)]
pub struct SketchMerge {
    /// The key that gets the union.
    pub destination: Key,
    pub(crate) named_sources: Vec<Key>,
}

impl SketchMerge {
    /// The keys to read. They exclude the destination, since its copy could undo a concurrent delete.
    pub fn sources(&self) -> impl Iterator<Item = &Key> {
        self.named_sources.iter().filter(|source| **source != self.destination)
    }
}

/// The union of the keys that were read so far, or the error of the first one that holds no sketch.
#[derive(Debug, Default)]
pub struct SketchUnion {
    sketch: Sketch,
    error: Option<Frame>,
}

impl SketchUnion {
    /// The command that reads a sketch.
    pub const READ: Command = Command::String(StringCommand::Get);

    /// Adds the reply to [`SketchUnion::READ`] on the next key.
    pub fn include(&mut self, reply: Reply) {
        if self.error.is_some() {
            return;
        }
        match sketch_in(reply) {
            Ok(sketch) => self.sketch.merge(&sketch),
            Err(error) => self.error = Some(error),
        }
    }

    /// The command on the destination that completes a `PFMERGE`. After an error it only reads, since an
    /// error of the destination takes precedence.
    pub fn into_merge(self) -> (Command, Render) {
        match self.error {
            None => (Command::String(StringCommand::MergeSketch(self.sketch.encode())), Render(Shape::Plain)),
            Some(error) => (SketchUnion::READ, Render(Shape::BadSource(Box::new(error)))),
        }
    }
}

/// The reply of `PFCOUNT`, given that to [`SketchUnion::READ`] on each key.
pub(crate) fn count(replies: Vec<Reply>) -> Frame {
    if let [Reply::Bytes(string)] = replies.as_slice()
        && let Some(count) = Sketch::cached_count(string)
    {
        return Frame::Integer(count);
    }
    let mut union = SketchUnion::default();
    replies.into_iter().for_each(|reply| union.include(reply));
    let SketchUnion { sketch, error } = union;
    error.unwrap_or_else(|| Frame::Integer(sketch.count()))
}
