//! Tests of the sums and the output of `anser cluster top`.

use super::summary::Summary;
use super::{document, parse_duration, text};
use crate::failure::{Failure, FailureKind};
use anser_client::{KeyspaceName, NoSample};
use anser_model::ring::NodeName;
use anser_proto::sample::{NAME_BYTES_MAX, Ranking, RequestSample, Subject};
use serde_json::json;
use std::time::Duration;

fn sample(keys: &[(&[u8], u64)], error_max: u64) -> Result<RequestSample, NoSample> {
    let rows = keys.iter().map(|(key, count)| (Subject::new(&KeyspaceName::default(), key), *count));
    let mut sample = RequestSample { requests: 100, bytes: 10_240, ..RequestSample::default() };
    sample.keys.by_requests = Ranking { rows: rows.collect(), error_max };
    Ok(sample)
}

fn summary(answers: Vec<Result<RequestSample, NoSample>>) -> Result<Summary, Failure> {
    let names = (1..).map(|number| NodeName::new(format!("n{number}").as_str()).unwrap());
    Summary::of(names.zip(answers).collect(), Duration::from_secs(10), 2)
}

#[test]
fn samples_are_added_up_and_omitted_members_are_named() {
    let summary = summary(vec![
        sample(&[(b"a", 50), (b"b", 40)], 1),
        Err(NoSample::OldRelease),
        sample(&[(b"c", 45), (b"b", 30)], 2),
        Err(NoSample::NoAnswer),
    ]);
    let summary = summary.unwrap();
    let expected = "\
sampled 2 of 4 members for 10s: requests 20.0/s, bytes 2.00 KiB/s

REQUESTS  SHARE  KEYSPACE  KEY
7.0/s     35.0%  default   b
5.0/s     25.0%  default   a
(each may be up to 0.3/s higher)";
    assert_eq!(text::of(&summary), expected);
    let warnings = summary.warnings();
    assert!(warnings[0].contains("n4: no answer") && warnings[1].contains("n2: release 0.6.0"));
    let document = document::of(&summary);
    assert_eq!(document["sampled_members"], json!(["n1", "n3"]));
    let omitted = json!([{ "name": "n4", "reason": "no_answer" }, { "name": "n2", "reason": "old_release" }]);
    assert_eq!(document["omitted_members"], omitted);
    assert_eq!(document["keys"]["by_requests"]["error_max"], 3);
}

#[test]
fn command_fails_without_any_sample() {
    let failure = summary(vec![Err(NoSample::OldRelease), Err(NoSample::Busy)]).unwrap_err();
    assert_eq!(failure.kind, FailureKind::Unavailable);
    assert!(failure.line.contains("n1") && failure.line.contains("n2"), "{failure}");
    assert_eq!(summary(vec![Err(NoSample::NotAllowed)]).unwrap_err().kind, FailureKind::NotAllowed);
}

#[test]
fn names_are_escaped_and_cut_ones_are_marked() {
    let summary = summary(vec![sample(&[(b"\x1b[2J\n\xff", 2), (&[b'k'; 300], 1)], 0)]).unwrap();
    let start = "k".repeat(NAME_BYTES_MAX);
    let text = text::of(&summary);
    assert!(text.contains(r"default   \u{1b}[2J\n\xff") && text.ends_with(&format!(" {start}…")), "{text}");
    let rows = json!([
        { "keyspace": "default", "name_base64": "G1sySgr/", "is_cut": false, "count": 2 },
        { "keyspace": "default", "name": start, "is_cut": true, "count": 1 },
    ]);
    assert_eq!(document::of(&summary)["keys"]["by_requests"]["rows"], rows);
}

#[test]
fn duration_is_limited() {
    let accepted = ["999ms", "1s", "1m", "61s"].map(|text| parse_duration(text).is_ok());
    assert_eq!(accepted, [false, true, true, false]);
}
