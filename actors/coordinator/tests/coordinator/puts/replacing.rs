//! Single-step tests of puts that replace a key's whole value.

use crate::rig::*;
use anser_model::state::{Supersedes, Write};
use anser_model::{Hlc, KeyspaceId, Token};
use anser_proto::Body;
use anser_proto::client::{Failure, Outcome, PutRequest};
use anser_proto::replace::{self, EXPIRES_NEVER};

/// A replacing put in the keyspace that rejects blind writes, a millisecond after the sample states.
fn replacing(read: Option<&str>) -> PutRequest {
    let keyspace = name_of("careful");
    let issued = Hlc::from_ms(WALL_MS + 1);
    PutRequest { keyspace, issued, context: replace::context(read), ..put_minted_by(true) }
}

fn token(mac_key: &[u8; 32]) -> String {
    Token::of(&state(&[(2, "old")])).seal(mac_key, KeyspaceId(3), &key("k"))
}

fn first_message(request: PutRequest) -> Body {
    Rig::new().put(request).remove(0).body
}

fn mint_of(request: PutRequest) -> Write {
    write_of(&Rig::new().put(request)[0]).clone()
}

#[test]
fn replacing_put_supersedes_older_versions_that_its_read_missed() {
    for read in [None, Some(token(&MAC_KEY))] {
        assert_eq!(mint_of(replacing(read.as_deref())).seen, Supersedes::Older);
    }
}

#[test]
fn replacing_put_needs_a_valid_token_and_a_later_timestamp() {
    let refusal = |request| outcome(&Rig::new().put(request));
    let behind = PutRequest { issued: Hlc::from_ms(WALL_MS), ..replacing(Some(&token(&MAC_KEY))) };
    assert_eq!(refusal(behind), Outcome::Failed(Failure::BadClock { node_ms: WALL_MS + 1 }));
    let forged = refusal(replacing(Some(&token(&[8; 32]))));
    assert!(matches!(forged, Outcome::Failed(Failure::BadContext(_))), "{forged:?}");
}

#[test]
fn never_expiring_is_forwarded_as_such_and_minted_as_no_expiry() {
    let expires = Some(EXPIRES_NEVER);
    assert_eq!(mint_of(PutRequest { expires, ..replacing(None) }).expires, None);
    let forwarded = PutRequest { expires, rid: put_minted_by(false).rid, ..replacing(None) };
    let Body::ForwardPut(sent) = first_message(forwarded.clone()) else { panic!("it was not forwarded") };
    assert_eq!((sent.expires, sent.context), (expires, forwarded.context));
}
