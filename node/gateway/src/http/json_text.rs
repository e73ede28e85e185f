//! JSON text whose large values are encoded only while it is sent.
//!
//! A zero byte takes six bytes in JSON, and a version has its value twice. A response therefore keeps the
//! stored bytes of a large value, and encodes one chunk whenever its connection has room.
//!
//! Invariant: the chunks together equal the document's ordinary serialization. They stay charged until the
//! last one has been sent.

#[cfg(test)]
mod tests;

use super::buffers::Charge;
use crate::time_slice::TimeSlice;
use axum::body::Body;
use axum::http::{HeaderValue, header};
use axum::response::Response;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures_util::{Stream, StreamExt, stream};
use serde::{Serialize, Serializer};
use serde_json::ser::Formatter;
use serde_json::value::RawValue;
use std::collections::VecDeque;
use std::convert::Infallible;
use std::sync::Arc;
use std::{io, mem};

/// A value up to this size is encoded with its document.
const INLINE_BYTES_MAX: usize = 4 << 10;
/// The bytes of a value that are encoded at a time. A multiple of three, so that base64 needs no padding.
const STEP_BYTES: usize = 12 << 10;
/// A chunk ends once it has this size.
const CHUNK_BYTES: usize = 32 << 10;
/// The encoded values that a connection buffers: its own limit, and the chunk that exceeds it.
const BUFFERED_BYTES_MAX: usize = 160 << 10;
/// The size of the longest escape sequence, which stands for one byte.
const ESCAPE_BYTES_MAX: usize = 6;
/// Marks the place of a deferred value. JSON text never has this byte.
const GAP: u8 = 0;

/// A stored value as a JSON string.
#[derive(Debug)]
pub(super) enum ValueJson {
    /// The bytes are UTF-8.
    Text(Bytes),
    Base64(Bytes),
    /// A [`JsonText`] has taken the value.
    Deferred,
}

/// A document that may have large values.
pub(super) trait Document: Serialize {
    /// All its values, in the order of their serialization.
    fn values(&mut self) -> impl Iterator<Item = &mut ValueJson>;
}

/// Text under construction.
#[derive(Default)]
pub(super) struct JsonText {
    parts: VecDeque<Part>,
    /// The encoded text after the parts.
    tail: Vec<u8>,
    /// The size of the encoded parts.
    encoded_bytes: usize,
    /// The size of the values in the other parts.
    deferred_bytes: usize,
}

enum Part {
    Encoded(Bytes),
    /// The content of a string.
    Text(Bytes),
    Base64(Bytes),
}

/// Complete text, and the charge for its memory.
pub(super) struct JsonBody {
    parts: VecDeque<Part>,
    charge: Arc<Charge>,
}

/// Writes a [`GAP`] for each raw value.
struct WithGaps;

impl ValueJson {
    /// The value as text, if it is UTF-8.
    pub fn text(value: &Bytes) -> Option<ValueJson> {
        std::str::from_utf8(value).is_ok().then(|| ValueJson::Text(value.clone()))
    }

    /// Takes the value out of its document, if it is large.
    fn defer(&mut self) -> Option<Part> {
        let part = match self {
            ValueJson::Text(value) if value.len() > INLINE_BYTES_MAX => Part::Text(mem::take(value)),
            ValueJson::Base64(value) if value.len() > INLINE_BYTES_MAX => Part::Base64(mem::take(value)),
            _ => return None,
        };
        *self = ValueJson::Deferred;
        Some(part)
    }
}

impl Serialize for ValueJson {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            ValueJson::Text(value) => serializer.serialize_str(as_text(value)),
            ValueJson::Base64(value) => serializer.serialize_str(&STANDARD.encode(value)),
            ValueJson::Deferred => RawValue::NULL.serialize(serializer),
        }
    }
}

impl Document for ValueJson {
    fn values(&mut self) -> impl Iterator<Item = &mut ValueJson> {
        std::iter::once(self)
    }
}

impl Formatter for WithGaps {
    fn write_raw_fragment<W: ?Sized + io::Write>(&mut self, writer: &mut W, _: &str) -> io::Result<()> {
        writer.write_all(&[GAP])
    }
}

impl Part {
    fn encoded_length(&self) -> usize {
        match self {
            Part::Encoded(text) => text.len(),
            Part::Text(value) => escaped_length(value),
            Part::Base64(value) => value.len().div_ceil(3) * 4,
        }
    }
}

impl JsonText {
    /// The memory of the text and of its deferred values.
    pub fn held_bytes(&self) -> usize {
        self.encoded_bytes + self.deferred_bytes + self.tail.len()
    }

    /// Appends text that is encoded already.
    pub fn push_encoded(&mut self, text: impl AsRef<[u8]>) {
        self.tail.extend_from_slice(text.as_ref());
    }

    /// Appends a document that has no raw values.
    pub fn push(&mut self, document: impl Document) {
        let rest = self.push_until_raw(document);
        assert!(rest.is_empty(), "a document has a raw value");
    }

    /// Appends a document up to its first raw value, which the caller must write. Returns the text that
    /// follows each raw value. All the document's other values must precede those.
    pub fn push_until_raw(&mut self, mut document: impl Document) -> Vec<Vec<u8>> {
        let deferred: Vec<Part> = document.values().filter_map(ValueJson::defer).collect();
        let start = self.tail.len();
        let mut serializer = serde_json::Serializer::with_formatter(&mut self.tail, WithGaps);
        if let Err(error) = document.serialize(&mut serializer) {
            unreachable!("failed to encode a document: {error}");
        }
        if !self.tail.get(start..).is_some_and(|text| text.contains(&GAP)) {
            return Vec::new();
        }
        // Put each deferred value into its gap.
        let outline = self.tail.split_off(start);
        let mut pieces = outline.split(|byte| *byte == GAP);
        self.push_encoded(pieces.next().unwrap_or_default());
        for part in deferred {
            self.push_encoded("\"");
            self.push_part(part);
            self.push_encoded("\"");
            self.push_encoded(pieces.next().unwrap_or_default());
        }
        pieces.map(<[u8]>::to_vec).collect()
    }

    /// Appends other text.
    pub fn append(&mut self, other: JsonText) {
        self.end_item();
        other.parts.into_iter().for_each(|part| self.push_part(part));
        self.push_encoded(other.tail);
    }

    /// Marks a place at which a chunk may end, so that no buffer grows with the whole text.
    pub fn end_item(&mut self) {
        if self.tail.len() >= CHUNK_BYTES {
            self.seal();
        }
    }

    /// Completes the text. The charge must have been raised to [`JsonText::held_bytes`].
    pub fn finish(mut self, mut charge: Charge) -> JsonBody {
        self.seal();
        if self.deferred_bytes <= CHUNK_BYTES {
            // A connection buffers several such events, so an upper bound for each would add up.
            charge.set(self.parts.iter().map(Part::encoded_length).sum());
        } else {
            charge.set(self.held_bytes() + BUFFERED_BYTES_MAX);
        }
        JsonBody { parts: self.parts, charge: Arc::new(charge) }
    }

    fn push_part(&mut self, part: Part) {
        self.seal();
        match &part {
            Part::Encoded(text) => self.encoded_bytes += text.len(),
            Part::Text(value) | Part::Base64(value) => self.deferred_bytes += value.len(),
        }
        self.parts.push_back(part);
    }

    /// Turns the tail into a part without spare capacity.
    fn seal(&mut self) {
        if !self.tail.is_empty() {
            self.encoded_bytes += self.tail.len();
            self.parts.push_back(Part::Encoded(mem::take(&mut self.tail).into_boxed_slice().into()));
        }
    }
}

impl JsonBody {
    pub fn is_empty(&self) -> bool {
        self.parts.is_empty()
    }

    /// A response that declares its length.
    pub async fn into_response(mut self) -> Response {
        let length = self.length().await;
        let body = match self.parts.len() {
            1 => Body::from(self.next_chunk().unwrap_or_default()),
            _ => Body::from_stream(self.into_chunks().map(Ok::<_, Infallible>)),
        };
        let mut response = Response::new(body);
        response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
        response.headers_mut().insert(header::CONTENT_LENGTH, HeaderValue::from(length));
        response
    }

    /// The encoded text. It yields, since the socket of a fast client is never full.
    pub fn into_chunks(self) -> impl Stream<Item = Bytes> + Send {
        stream::unfold((self, TimeSlice::start()), |(mut body, mut slice)| async move {
            if !body.is_empty() {
                slice.yield_if_spent().await;
            }
            Some((body.next_chunk()?, (body, slice)))
        })
    }

    /// The size of the encoded text.
    async fn length(&self) -> usize {
        let mut slice = TimeSlice::start();
        let mut length = 0;
        for part in &self.parts {
            match part {
                Part::Encoded(_) | Part::Base64(_) => length += part.encoded_length(),
                Part::Text(value) => {
                    for step in value.chunks(STEP_BYTES) {
                        length += escaped_length(step);
                        slice.yield_if_spent().await;
                    }
                }
            }
        }
        length
    }

    fn next_chunk(&mut self) -> Option<Bytes> {
        let mut chunk = Vec::new();
        while chunk.len() < CHUNK_BYTES
            && let Some(part) = self.parts.front_mut()
        {
            match part {
                Part::Encoded(text) => {
                    let text = mem::take(text);
                    self.parts.pop_front();
                    // Text that is a chunk of its own needs no copy.
                    if chunk.is_empty() && (text.len() >= CHUNK_BYTES || self.parts.is_empty()) {
                        return Some(self.charge.cover(text));
                    }
                    chunk.extend_from_slice(&text);
                }
                Part::Text(value) | Part::Base64(value) if value.is_empty() => _ = self.parts.pop_front(),
                Part::Text(value) => escape(&take_characters(value), &mut chunk),
                Part::Base64(value) => {
                    let step = value.split_to(STEP_BYTES.min(value.len()));
                    chunk.extend_from_slice(STANDARD.encode(step).as_bytes());
                }
            }
        }
        (!chunk.is_empty()).then(|| self.charge.cover(chunk.into()))
    }
}

fn as_text(value: &[u8]) -> &str {
    std::str::from_utf8(value).unwrap_or_else(|error| unreachable!("a text value is not UTF-8: {error}"))
}

/// Removes the whole characters of one step.
fn take_characters(text: &mut Bytes) -> Bytes {
    let is_continuation = |byte: &u8| byte & 0b1100_0000 == 0b1000_0000;
    let end = STEP_BYTES.min(text.len());
    let overhang = text.iter().skip(end).take_while(|byte| is_continuation(byte)).count();
    text.split_to(end + overhang)
}

/// Appends text as the content of a string.
fn escape(text: &[u8], out: &mut Vec<u8>) {
    let quoted = serde_json::to_vec(as_text(text)).unwrap_or_default();
    if let [b'"', content @ .., b'"'] = quoted.as_slice() {
        out.extend_from_slice(content);
    }
}

/// The size of the output of [`escape`].
fn escaped_length(text: &[u8]) -> usize {
    let mut length = 0;
    for byte in text {
        length += match byte {
            b'"' | b'\\' | b'\x08' | b'\t' | b'\n' | b'\x0c' | b'\r' => 2,
            ..b' ' => ESCAPE_BYTES_MAX,
            _ => 1,
        };
    }
    length
}
