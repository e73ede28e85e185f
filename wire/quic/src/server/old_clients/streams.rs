//! Keeps the type of streams from clients that cannot decode it (I-266).
//!
//! Plain gets and untyped scans render a stream as JSON, and need no translation. A typed scan of values
//! fails: without the key a backup would be silently incomplete, and with its JSON it would restore a string.

use anser_model::Key;
use anser_model::types::operation::{Image, Kind, Rejection, Reply};
use anser_proto::client::{Failure, Outcome};
use anser_proto::queries::scan::{KeyContent, ScannedKey};
use anser_proto::queries::snapshot::{PinnedKey, SnapshotReply};

const ADVICE: &str = "holds a stream, which this client cannot read; upgrade it to release 0.6.0 or later";

pub(super) fn translate(outcome: &mut Outcome) {
    let refusal = match outcome {
        Outcome::Executed(executed) => translate_replies(&mut executed.replies),
        Outcome::Scan(page) => translate_scan(&mut page.entries),
        Outcome::Range(page) => translate_scan(&mut page.entries),
        Outcome::Snapshot(reply) => match &**reply {
            SnapshotReply::Keys(page) => page.entries.iter().find_map(refuse_pinned),
            _ => None,
        },
        _ => None,
    };
    if let Some(why) = refusal {
        *outcome = Outcome::Failed(Failure::BadContext(why));
    }
}

/// Only reads reply with a type. Another command of the request may have had an effect, so it must not fail.
fn translate_replies(replies: &mut [Reply]) -> Option<String> {
    if matches!(&*replies, [only] if shows_stream(only)) {
        return Some(format!("the key {ADVICE}"));
    }
    for reply in replies.iter_mut().filter(|reply| shows_stream(reply)) {
        *reply = Reply::Rejected(Rejection::WrongType);
    }
    None
}

fn shows_stream(reply: &Reply) -> bool {
    let kind = match reply {
        Reply::Value(Some(entry)) => entry.value.kind(),
        Reply::Kind(Some(kind)) => *kind,
        Reply::Summary(summary) => summary.kind,
        Reply::Piece(piece) => piece.summary.kind,
        _ => return false,
    };
    kind == Kind::Stream
}

fn translate_scan(entries: &mut [ScannedKey]) -> Option<String> {
    for ScannedKey { key, content, .. } in entries {
        match content {
            KeyContent::Kind(Kind::Stream) => *content = KeyContent::Omitted,
            KeyContent::Collection(entry) if entry.value.kind() == Kind::Stream => return Some(refuse(key)),
            KeyContent::Large(summary) if summary.kind == Kind::Stream => return Some(refuse(key)),
            _ => {}
        }
    }
    None
}

fn refuse_pinned(pinned: &PinnedKey) -> Option<String> {
    let images = pinned.draft.iter().map(|draft| &draft.content).chain([&pinned.content]);
    let mut entries = images.filter_map(Image::decode).filter_map(|content| content.entry);
    entries.any(|entry| entry.value.kind() == Kind::Stream).then(|| refuse(&pinned.key))
}

fn refuse(key: &Key) -> String {
    format!("the key {key} {ADVICE}")
}
