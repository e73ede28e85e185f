//! Commands on strings that hold a [`Sketch`].
//!
//! They write an element and not the whole key, since a replacement would drop concurrent additions (I-271).

use super::{Environment, Outcome, key, unchanged};
use crate::types::operation::{Edit, Kind, Rejection, Reply};
use crate::types::sketch::{BadSketch, Sketch};
use alloc::borrow::Cow;
use bytes::Bytes;
use smallvec::smallvec;

impl From<BadSketch> for Rejection {
    fn from(error: BadSketch) -> Rejection {
        match error {
            BadSketch::Header => Rejection::NotASketch,
            BadSketch::Runs => Rejection::CorruptSketch,
        }
    }
}

pub(super) fn add(string: Option<&Bytes>, elements: &[Bytes], environment: &Environment) -> Outcome {
    match string.and_then(|string| Sketch::insert_dense(string, elements)) {
        Some(Cow::Borrowed(_)) => return unchanged(Reply::Integer(0)),
        Some(Cow::Owned(changed)) => return write(changed.into(), Reply::Integer(1), environment),
        None => {}
    }
    let mut sketch = match decode(string) {
        // Without an element, Redis checks only the header.
        Err(BadSketch::Runs) if elements.is_empty() => return unchanged(Reply::Integer(0)),
        result => result?,
    };
    let mut is_changed = string.is_none();
    for element in elements {
        is_changed |= sketch.insert(element);
    }
    if is_changed {
        write(sketch.encode(), Reply::Integer(1), environment)
    } else {
        unchanged(Reply::Integer(0))
    }
}

pub(super) fn merge(string: Option<&Bytes>, other: &[u8], environment: &Environment) -> Outcome {
    let mut sketch = decode(string)?;
    sketch.merge(&Sketch::decode(other)?);
    write(sketch.encode(), Reply::Done, environment)
}

fn decode(string: Option<&Bytes>) -> Result<Sketch, BadSketch> {
    match string {
        Some(string) => Sketch::decode(string),
        None => Ok(Sketch::default()),
    }
}

fn write(content: Bytes, reply: Reply, environment: &Environment) -> Outcome {
    key::check_length(content.len(), environment)?;
    Ok((reply, smallvec![Edit::Put { kind: Kind::String, name: Bytes::new(), content }]))
}
