//! Streams a top-level JSON array, keeping only one element in memory.

use super::syntax_error;
use crate::bulk::load::lines::LINE_BYTES_MAX;
use crate::bulk::load::record::{InputPosition, InputRecord, Sink};
use crate::bulk::load::row;
use crate::failure::Failure;
use serde::Deserializer;
use serde::de::{SeqAccess, Visitor};
use serde_json::value::RawValue;
use std::cell::Cell;
use std::fmt;
use std::io::{BufRead, Error, Read, Result as IoResult};

/// Passes each element of the array to `sink`.
pub(super) fn read(source: impl BufRead, key_field: Option<&str>, sink: Sink<'_>) -> Result<(), Failure> {
    let left = Cell::new(LINE_BYTES_MAX);
    let stopped = Cell::new(false);
    let mut document = serde_json::Deserializer::from_reader(Limited { source, left: &left });
    let elements = Elements { key_field, sink, left: &left, stopped: &stopped };
    match document.deserialize_seq(elements).and_then(|()| document.end()) {
        Err(error) if !stopped.get() => Err(syntax_error(error)),
        Ok(()) | Err(_) => Ok(()),
    }
}

struct Elements<'a> {
    key_field: Option<&'a str>,
    sink: Sink<'a>,
    left: &'a Cell<usize>,
    stopped: &'a Cell<bool>,
}

impl<'de> Visitor<'de> for Elements<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an array of objects")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut elements: A) -> Result<(), A::Error> {
        let mut number = 0;
        while let Some(element) = elements.next_element::<Box<RawValue>>()? {
            number += 1;
            let row = row::of_json(element.get(), self.key_field);
            if !(self.sink)(InputRecord { position: InputPosition::Element(number), row }) {
                self.stopped.set(true);
                break;
            }
            self.left.set(LINE_BYTES_MAX);
        }
        Ok(())
    }
}

/// A reader that fails once `left` bytes are used up. The limit is reset after each element.
struct Limited<'a, R> {
    source: R,
    left: &'a Cell<usize>,
}

impl<R: BufRead> Read for Limited<'_, R> {
    fn read(&mut self, out: &mut [u8]) -> IoResult<usize> {
        let read = self.source.read(out)?;
        let left = self.left.get().checked_sub(read);
        self.left.set(left.ok_or_else(|| Error::other("an element is larger than 128 MiB"))?);
        Ok(read)
    }
}
