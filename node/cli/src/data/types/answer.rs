//! The result of a typed command, as lines and as JSON.
//!
//! Invariant: scripts rely on the JSON documents, so fields may be added but never renamed.

use crate::failure::{Failure, FailureKind};
use crate::output;
use anser_model::types::operation::Score;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde_json::{Value, json};

/// The reason for exit status 1 if the whole key is missing.
pub(super) const NO_KEY: &str = "the key does not exist";

/// A part of an answer.
pub(super) trait Printable {
    /// The columns of one line.
    fn columns(&self) -> Vec<Bytes>;
    fn json(&self) -> Value;
}

/// The result of a command.
pub(super) struct Answer {
    lines: Vec<Vec<Bytes>>,
    json: Value,
    /// What was not found, if the command must exit with status 1.
    missing: Option<&'static str>,
}

impl Answer {
    /// No line, or an empty document.
    pub fn done() -> Answer {
        Answer { lines: Vec::new(), json: json!({}), missing: None }
    }

    /// One line, or a document with the field `name`.
    pub fn one(name: &str, value: impl Printable) -> Answer {
        Answer { lines: vec![value.columns()], json: json!({ name: value.json() }), missing: None }
    }

    /// Like [`Answer::one`]. Without a value, the field is null and the command fails with `missing`.
    pub fn found(name: &str, value: Option<impl Printable>, missing: &'static str) -> Answer {
        let none = || Answer { lines: Vec::new(), json: json!({ name: null }), missing: Some(missing) };
        value.map_or_else(none, |value| Answer::one(name, value))
    }

    /// A line for each item, or a document with the array `items`.
    pub fn items(items: &[impl Printable]) -> Answer {
        let (lines, items): (_, Vec<_>) = items.iter().map(|item| (item.columns(), item.json())).unzip();
        Answer { lines, json: json!({ "items": items }), missing: None }
    }

    /// Makes the command fail with `missing`, unless `exists`.
    pub fn require(self, exists: bool, missing: &'static str) -> Answer {
        Answer { missing: (!exists).then_some(missing), ..self }
    }

    pub fn print(self, as_json: bool) -> Result<(), Failure> {
        if as_json {
            output::json(&self.json)?;
        } else {
            output::bytes(&self.text(output::to_terminal()).map_err(Failure::bug)?)?;
        }
        self.missing.map_or(Ok(()), |missing| Err(Failure::new(FailureKind::Missing, missing)))
    }

    fn text(&self, is_escaped: bool) -> std::io::Result<Vec<u8>> {
        let mut text = Vec::new();
        for line in &self.lines {
            for (index, column) in line.iter().enumerate() {
                text.extend((index > 0).then_some(b'\t'));
                match is_escaped {
                    true => output::write_escaped(&mut text, column)?,
                    false => text.extend_from_slice(column),
                }
            }
            text.push(b'\n');
        }
        Ok(text)
    }
}

impl Printable for Bytes {
    fn columns(&self) -> Vec<Bytes> {
        vec![self.clone()]
    }

    fn json(&self) -> Value {
        std::str::from_utf8(self).map_or_else(|_| json!({ "base64": STANDARD.encode(self) }), Value::from)
    }
}

/// A score. JSON has no infinite numbers.
impl Printable for f64 {
    fn columns(&self) -> Vec<Bytes> {
        vec![Score::new(*self).unwrap_or_default().to_string().into()]
    }

    fn json(&self) -> Value {
        if self.is_finite() { json!(self) } else { json!(self.to_string()) }
    }
}

impl<T: Printable> Printable for (Bytes, T) {
    fn columns(&self) -> Vec<Bytes> {
        [self.0.columns(), self.1.columns()].concat()
    }

    fn json(&self) -> Value {
        json!([self.0.json(), self.1.json()])
    }
}

macro_rules! printable {
    ($($type:ty),+) => {$(
        impl Printable for $type {
            fn columns(&self) -> Vec<Bytes> {
                vec![self.to_string().into()]
            }

            fn json(&self) -> Value {
                json!(self)
            }
        }
    )+};
}

printable!(i64, u64, bool, String);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn elements_are_exact_in_a_pipe_and_in_json_and_escaped_on_a_terminal() {
        let members = [(&b"a\t\x1b"[..], 1.5), (b"\xff", f64::NEG_INFINITY)];
        let answer = Answer::items(&members.map(|(member, score)| (Bytes::from(member), score)));
        assert_eq!(answer.text(false).unwrap(), b"a\t\x1b\t1.5\n\xff\t-inf\n");
        assert_eq!(answer.text(true).unwrap(), b"a\\t\\u{1b}\t1.5\n\\xff\t-inf\n");
        assert_eq!(answer.json.to_string(), r#"{"items":[["a\t\u001b",1.5],[{"base64":"/w=="},"-inf"]]}"#);
    }
}
