//! The output of `anser cluster top --json`.
//!
//! Invariant: scripts rely on this document, so fields may be added but never renamed.

use super::summary::Summary;
use anser_client::{KeyspaceName, NoSample};
use anser_model::ring::NodeName;
use anser_proto::sample::{Ranking, Rankings, Subject};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

pub(super) fn of(summary: &Summary) -> Value {
    let total = &summary.total;
    let omitted = summary.omitted.iter().flat_map(|(why, members)| {
        members.iter().map(move |member| json!({ "name": member.as_str(), "reason": reason(*why) }))
    });
    json!({
        "duration_ms": summary.duration.as_millis() as u64,
        "requests": total.requests,
        "bytes": total.bytes,
        "keys": rankings(&total.keys),
        "groups": rankings(&total.groups),
        "clients": rankings(&total.clients),
        "sampled_members": summary.sampled.iter().map(NodeName::as_str).collect::<Vec<_>>(),
        "omitted_members": omitted.collect::<Vec<_>>(),
        "withheld_keyspaces": total.withheld.iter().map(KeyspaceName::as_str).collect::<Vec<_>>(),
    })
}

fn reason(why: NoSample) -> &'static str {
    match why {
        NoSample::OldRelease => "old_release",
        NoSample::Busy => "busy",
        NoSample::NotAllowed => "not_allowed",
        _ => "no_answer",
    }
}

fn rankings(rankings: &Rankings) -> Value {
    json!({ "by_requests": ranking(&rankings.by_requests), "by_bytes": ranking(&rankings.by_bytes) })
}

fn ranking(ranking: &Ranking) -> Value {
    let rows: Vec<Value> = ranking.rows.iter().map(|(subject, count)| row(subject, *count)).collect();
    json!({ "rows": rows, "error_max": ranking.error_max })
}

fn row(subject: &Subject, count: u64) -> Value {
    let (field, name) = match str::from_utf8(&subject.name) {
        Ok(text) => ("name", text.to_owned()),
        Err(_) => ("name_base64", STANDARD.encode(&subject.name)),
    };
    let is_cut = subject.digest.is_some();
    json!({ "keyspace": subject.keyspace.as_str(), field: name, "is_cut": is_cut, "count": count })
}
