//! Tests of commands, values and their encodings.

mod collections;
mod formats;
mod keys;
mod laws;
mod strings;

use super::*;

const ENVIRONMENT: Environment = Environment {
    next_revision: Revision(9),
    now_ms: 1_000,
    default_ttl_ms: Some(50),
    writer: 1,
    value_bytes_max: 16,
    can_page: false,
};

fn words(text: &'static str) -> Vec<Bytes> {
    text.split_whitespace().map(Bytes::from).collect()
}

fn score(number: f64) -> Score {
    Score::new(number).unwrap()
}

fn string(text: &'static str) -> Value {
    Value::Bytes(text.into())
}

fn entry(value: Value, revision: u64, expires_at_ms: Option<u64>) -> Option<Entry> {
    Some(Entry { value, revision: Revision(revision), expires_at_ms })
}

/// A key without an expiry time.
fn holding(collection: Collection) -> Option<Entry> {
    entry(Value::Collection(collection), 5, None)
}

/// The reply, and the key's content afterwards.
fn run(command: Command, current: &Option<Entry>) -> (Reply, Option<Entry>) {
    let mut entry = current.clone();
    (execute(&command, &mut entry, &ENVIRONMENT).0, entry)
}

fn rendered(entry: &Option<Entry>) -> String {
    entry.iter().map(|entry| String::from_utf8_lossy(&entry.value.render()).into_owned()).collect()
}
