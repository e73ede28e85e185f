//! The messages of `anser cluster top`, and the names in them.

use crate::Body;
use crate::admin::{AdminReply, AdminRequest};
use crate::sample::{NAME_BYTES_MAX, Ranking, RequestSample, Subject};
use anser_model::KeyspaceName;

fn subject(name: &[u8]) -> Subject {
    Subject::new(&KeyspaceName::default(), name)
}

pub(super) fn samples() -> Vec<Body> {
    let ranking = |subject, error_max| Ranking { rows: vec![(subject, 3)], error_max };
    let withheld = vec![KeyspaceName::new("bank").unwrap()];
    let mut sample = RequestSample { requests: 1, bytes: 2, withheld, ..RequestSample::default() };
    sample.keys.by_requests = ranking(subject(b"k"), 4);
    sample.groups.by_bytes = ranking(Subject { digest: Some(5), ..subject(b"{g") }, 6);
    sample.clients.by_requests.error_max = 7;
    vec![
        Body::Admin(AdminRequest::SampleRequests { duration_ms: 300 }),
        Body::AdminReply(AdminReply::RequestSample(Box::new(sample))),
    ]
}

#[test]
fn long_names_are_cut_and_stay_distinct() {
    let whole = subject(&[b'k'; NAME_BYTES_MAX]);
    assert_eq!((whole.name.len(), whole.digest), (NAME_BYTES_MAX, None));
    let [one, other] = [b"1", b"2"].map(|end| subject(&[&whole.name[..], end].concat()));
    assert_eq!((&one.name, &other.name), (&whole.name, &whole.name));
    assert!(one.digest.is_some() && other.digest.is_some() && one != other);
}

#[test]
fn cut_splits_no_character_of_a_text() {
    assert_eq!(subject("€".repeat(100).as_bytes()).name, "€".repeat(85));
    assert_eq!(subject(&[0xff; 300]).name.len(), NAME_BYTES_MAX);
}
