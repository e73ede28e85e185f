//! Samples of the messages of a client that returns to its data centre.

use crate::Body;
use crate::client::{ClientReply, ClientRequest, Outcome};
use crate::quorum::catch_up::{CatchUpRequest, CopyRequest, RelayedCatchUp};
use crate::quorum::sync::SyncReply;
use anser_model::ring::DcName;
use anser_model::{Hlc, Key, KeyspaceName, RingVersion};

pub(super) fn samples() -> Vec<Body> {
    let from = DcName::new("dc2").unwrap();
    let catch_up = CatchUpRequest {
        keyspace: KeyspaceName::default(),
        from: from.clone(),
        ring_version: RingVersion(7),
        age_ms: Some(300),
        has_weak_writes: true,
        is_for_site: true,
    };
    let asked = Box::new(RelayedCatchUp { request: catch_up.clone(), sent_at_us: 9 });
    let copy = CopyRequest { keyspace: KeyspaceName::default(), key: Key::new("k").unwrap(), from };
    let reply = |outcome| Body::ClientReply(ClientReply { clock: Hlc::from_ms(12), outcome });
    vec![
        Body::Client(ClientRequest::CatchUp(Box::new(catch_up))),
        Body::Client(ClientRequest::CopyKey(Box::new(copy))),
        reply(Outcome::CaughtUp(true)),
        reply(Outcome::Copied),
        Body::Synced(SyncReply::CatchUpWanted(asked.clone())),
        Body::Synced(SyncReply::CaughtUp { asked, age_us: 200 }),
    ]
}
