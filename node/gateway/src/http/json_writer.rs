//! Builds the response to a read, item by item.
//!
//! Invariant (I-172): the data of the items is charged before any is encoded, and their text before the
//! writer yields. A refusal releases the whole charge.

use super::buffers::{Buffers, Charge};
use super::json_text::{JsonBody, JsonText, ValueJson};
use super::problem::Problem;
use crate::time_slice::TimeSlice;
use anser_model::types::operation::{Collection, Kind, StreamRecord};
use anser_proto::client::ShownVersion;
use bytes::Bytes;

pub(super) struct JsonWriter {
    pub text: JsonText,
    charge: Charge,
    /// The data that has been read, and is not in the text yet.
    unwritten_bytes: usize,
    slice: TimeSlice,
}

/// The size of the values of a key.
pub(super) fn value_bytes(versions: &[ShownVersion]) -> usize {
    versions.iter().map(|version| version.value.len()).sum()
}

impl JsonWriter {
    pub fn new(buffers: &Buffers) -> JsonWriter {
        JsonWriter {
            text: JsonText::default(),
            charge: buffers.no_charge(),
            unwritten_bytes: 0,
            slice: TimeSlice::start(),
        }
    }

    /// Charges the data of the next items, instead of any earlier data that was not written.
    pub fn reserve(&mut self, data_bytes: usize) -> Result<(), Problem> {
        self.unwritten_bytes = data_bytes;
        self.slice = TimeSlice::start();
        self.raise()
    }

    /// Charges the text of an item instead of its data, and lets other tasks run.
    pub async fn end_item(&mut self, data_bytes: usize) -> Result<(), Problem> {
        self.unwritten_bytes = self.unwritten_bytes.saturating_sub(data_bytes);
        self.text.end_item();
        self.raise()?;
        self.slice.yield_if_spent().await;
        Ok(())
    }

    /// Writes the `items` of [`Collection::to_json`]. Not with that method, which cannot yield.
    pub async fn write_items(&mut self, collection: &Collection) -> Result<(), Problem> {
        self.text.push_encoded("[");
        if collection.kind() == Kind::SortedSet {
            for (index, (member, score)) in collection.scored().into_iter().enumerate() {
                let quote = if score.get().is_finite() { "" } else { "\"" };
                self.text.push_encoded(if index == 0 { "[" } else { ",[" });
                self.write_bytes(&member);
                self.text.push_encoded(format!(",{quote}{score}{quote}]"));
                self.end_item(0).await?;
            }
        } else if collection.kind() == Kind::Stream {
            for (index, record) in collection.stream_records().enumerate() {
                self.text.push_encoded(if index == 0 { "" } else { "," });
                self.write_record(record).await?;
            }
        } else {
            for (index, (name, content)) in collection.iter().enumerate() {
                self.text.push_encoded(if index == 0 { "" } else { "," });
                self.write_element(collection.kind(), name, content);
                self.end_item(0).await?;
            }
        }
        self.text.push_encoded("]");
        Ok(())
    }

    pub fn finish(mut self) -> Result<JsonBody, Problem> {
        self.reserve(0)?;
        Ok(self.text.finish(self.charge))
    }

    async fn write_record(&mut self, record: StreamRecord) -> Result<(), Problem> {
        match record {
            // Only an entry can be large.
            StreamRecord::Entry(entry) => {
                self.text.push_encoded(format!(r#"{{"id":"{}","fields":["#, entry.id));
                for (index, (field, value)) in entry.fields.iter().enumerate() {
                    self.text.push_encoded(if index == 0 { "" } else { "," });
                    self.write_element(Kind::Stream, field, value);
                    self.end_item(0).await?;
                }
                self.text.push_encoded("]}");
            }
            other => self.text.push_encoded(other.into_json()),
        }
        self.end_item(0).await
    }

    fn write_element(&mut self, kind: Kind, name: &Bytes, content: &Bytes) {
        match kind {
            Kind::Map | Kind::Stream => {
                self.text.push_encoded("[");
                self.write_bytes(name);
                self.text.push_encoded(",");
                self.write_bytes(content);
                self.text.push_encoded("]");
            }
            Kind::Set | Kind::SortedSet => self.write_bytes(name),
            Kind::List | Kind::String => self.write_bytes(content),
        }
    }

    fn write_bytes(&mut self, bytes: &Bytes) {
        if let Some(text) = ValueJson::text(bytes) {
            return self.text.push(text);
        }
        self.text.push_encoded(r#"{"base64":"#);
        self.text.push(ValueJson::Base64(bytes.clone()));
        self.text.push_encoded("}");
    }

    fn raise(&mut self) -> Result<(), Problem> {
        self.charge.raise(self.text.held_bytes() + self.unwritten_bytes)
    }
}
