//! Tests of the encoding and the charge of JSON responses.
//!
//! I-172: a large reply is charged before it is encoded, and until it is sent. Its encoding yields. Only a
//! request without effect is refused for lack of room. Also checked by `http/batch/tests.rs` and
//! `redis/connection/tests/large_replies.rs`.

use super::{BUFFERED_BYTES_MAX, INLINE_BYTES_MAX, JsonBody, STEP_BYTES};
use crate::http::buffers::Buffers;
use crate::http::documents::ChangeJson;
use crate::http::json_writer::{JsonWriter, value_bytes};
use crate::http::problem::Problem;
use anser_model::types::operation::{Collection, Score, StreamEntry, StreamHeader, StreamId, StreamRecord};
use anser_model::{Dot, DotAuthor, InstanceId, Key, KeyspaceName, NodeId};
use anser_proto::client::ShownVersion;
use axum::body::to_bytes;
use axum::http::header;
use bytes::Bytes;
use futures_util::StreamExt;
use serde_json::Value;
use std::future::poll_fn;
use std::pin::pin;

const MIB: usize = 1 << 20;

fn version(value: impl Into<Bytes>) -> ShownVersion {
    let dot = Dot { actor: DotAuthor { node: NodeId([1; 16]), life: InstanceId(1) }, counter: 1 };
    ShownVersion { value: value.into(), dot, written_at_ms: 1, expires_at_ms: None }
}

fn document(versions: &[ShownVersion]) -> ChangeJson {
    ChangeJson::new(&KeyspaceName::default(), &Key::new("k\0").unwrap(), versions)
}

fn body(buffers: &Buffers, versions: &[ShownVersion]) -> Result<JsonBody, Problem> {
    let mut writer = JsonWriter::new(buffers);
    writer.reserve(value_bytes(versions))?;
    writer.text.push(document(versions));
    writer.finish()
}

/// Also checks the declared length.
async fn content(body: JsonBody) -> Bytes {
    let (head, body) = body.into_response().await.into_parts();
    let content = to_bytes(body, usize::MAX).await.unwrap();
    assert_eq!(head.headers[header::CONTENT_LENGTH], content.len().to_string());
    content
}

/// Runs a future that waits for nothing, and returns whether it let other tasks run.
async fn has_yielded(work: impl Future) -> bool {
    let mut work = pin!(work);
    let mut polls = 0;
    poll_fn(|cx| {
        polls += 1;
        work.as_mut().poll(cx)
    })
    .await;
    polls > 1
}

#[tokio::test]
async fn chunks_equal_the_ordinary_serialization() {
    let characters: String = ('\0'..='\u{ff}').chain(['€', '🪿']).collect();
    let mut versions = vec![version(""), version(characters.repeat(100)), version(characters)];
    for extra in 0..4 {
        // A step ends at each place within a character, and within a group of base64.
        versions.push(version("a".repeat(extra) + &"🪿".repeat(STEP_BYTES)));
        versions.push(version(vec![0xff; STEP_BYTES + extra]));
        versions.push(version(vec![0; INLINE_BYTES_MAX + extra]));
    }
    let buffers = Buffers::new(MIB);
    for versions in versions.chunks(1).chain([&[][..], &versions[..]]) {
        let expected = serde_json::to_vec(&document(versions)).unwrap();
        assert!(content(body(&buffers, versions).unwrap()).await == expected);
    }
}

#[tokio::test]
async fn bitmap_is_charged_as_stored_until_its_last_chunk_is_sent() {
    let buffers = Buffers::new(5 * MIB);
    let bitmap = [version(vec![0; MIB])];
    let first = body(&buffers, &bitmap).unwrap();
    let _second = body(&buffers, &bitmap).unwrap();
    let is_refused = || body(&buffers, &bitmap).is_err_and(|problem| problem.is_temporary());
    assert!(is_refused());
    let mut chunks: Vec<Bytes> = first.into_chunks().collect().await;
    assert!(chunks.iter().all(|chunk| chunk.len() < BUFFERED_BYTES_MAX));
    assert!(chunks.iter().map(Bytes::len).sum::<usize>() > 7 * MIB);
    let last = chunks.pop();
    drop(chunks);
    assert!(is_refused());
    drop(last);
    assert!(!is_refused());
}

#[tokio::test]
async fn data_is_charged_before_it_is_encoded_and_text_as_it_grows() {
    let buffers = Buffers::new(2 * MIB);
    let _others = buffers.hold(vec![0; MIB].into()).unwrap();
    assert!(JsonWriter::new(&buffers).reserve(MIB + 1).is_err());
    let zeros = Collection::list(vec![Bytes::from(vec![0; 1000]); 300]);
    let mut writer = JsonWriter::new(&buffers);
    writer.reserve(zeros.payload_bytes()).unwrap();
    assert!(writer.write_items(&zeros).await.unwrap_err().is_temporary());
    assert!(writer.text.held_bytes() < MIB);
}

#[tokio::test]
async fn long_encodings_let_other_tasks_run() {
    let buffers = Buffers::new(MIB);
    let bitmap = body(&buffers, &[version(vec![0; 4 * MIB])]).unwrap();
    assert!(has_yielded(bitmap.into_chunks().take(200).count()).await);
    let bitmap = body(&buffers, &[version(vec![0; 60 * MIB])]).unwrap();
    assert!(has_yielded(bitmap.into_response()).await);
    let list = Collection::list(vec![Bytes::from("\0\0\0"); 100_000]);
    let mut writer = JsonWriter::new(&buffers);
    assert!(has_yielded(writer.write_items(&list)).await);
}

#[tokio::test]
async fn items_equal_the_rendering_of_their_collection() {
    let bytes = [vec![b'"', 0, 31, b'\t'], vec![0xff], vec![0; STEP_BYTES], vec![0xfe; STEP_BYTES]];
    let bytes = bytes.map(Bytes::from);
    let scores = [1.5, f64::INFINITY, -1e300, 0.0].map(|score| Score::new(score).unwrap());
    let buffers = Buffers::new(MIB);
    let fields = bytes.iter().cloned().zip(bytes.clone()).collect();
    let entry = StreamRecord::Entry(StreamEntry { id: StreamId::MAX, fields });
    for collection in [
        Collection::stream([entry, StreamRecord::Header(StreamHeader::default())]),
        Collection::list(bytes.clone()),
        Collection::set(bytes.clone()),
        Collection::map(bytes.clone().into_iter().zip(bytes.clone().into_iter().rev())),
        Collection::sorted_set(bytes.clone().into_iter().zip(scores)),
    ] {
        let mut writer = JsonWriter::new(&buffers);
        writer.write_items(&collection).await.unwrap();
        let items: Value = serde_json::from_slice(&content(writer.finish().unwrap()).await).unwrap();
        let rendering: Value = serde_json::from_str(&collection.to_json()).unwrap();
        assert!(items == rendering["items"], "{:?}", collection.kind());
    }
}

#[test]
fn unsent_small_events_leave_room_for_large_bodies() {
    let buffers = Buffers::new(MIB);
    let text = [version(vec![b'a'; 5000])];
    let _unsent: Vec<JsonBody> = (0..20).map(|_| body(&buffers, &text).unwrap()).collect();
    assert!(buffers.hold(vec![0; MIB / 2].into()).is_ok());
}
