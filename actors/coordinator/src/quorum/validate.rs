//! Validates a request's keyspace, value size, consistency level and context before any replica is asked.

use crate::quorum::failure::{behind, too_large, unmeetable};
use crate::quorum::route::{KeyspaceInfo, Plan, Ring};
use crate::quorum::view::View;
use alloc::string::ToString;
use anser_model::ring::{Blind, Conflicts};
use anser_model::state::Supersedes;
use anser_model::token::BadToken;
use anser_model::{Token, VersionBody};
use anser_proto::client::{ContextArg, Failure, GetRequest, PutRequest, body_bytes};
use anser_proto::replace;

/// Validates a put, and returns its route and the versions that it supersedes.
pub(crate) fn validate_put(
    view: &mut View,
    keyspace_info: &KeyspaceInfo,
    request: &PutRequest,
) -> Result<(Plan, Supersedes), Failure> {
    let limit = view.config.value_bytes_max;
    let ring = view.ring.as_mut().ok_or(Failure::NotReady)?;
    if body_bytes(&request.body) > limit {
        return Err(too_large(limit));
    }
    let plan = ring.plan(keyspace_info, &request.key, request.level.unwrap_or(keyspace_info.write));
    if let Err(why) = &plan.need {
        return Err(unmeetable(*why));
    }
    // A put that replaces the whole value marks its context. A plain put has no such mark.
    let read_token = match &request.context {
        ContextArg::Token(text) => replace::read_token(text),
        ContextArg::Blind | ContextArg::Sibling => None,
    };
    let seen = match read_token {
        None => seen(ring, keyspace_info, request)?,
        Some("") => Supersedes::Older,
        Some(replace::ORDERED) => Supersedes::Ordered,
        // The token only forces a timestamp after its versions. The watermark then supersedes those, and also
        // the older ones that the read has missed.
        Some(text) => match Token::open_newest(text, &ring.record().mac_keys, keyspace_info.id, &request.key)
        {
            Ok(newest) if request.issued <= newest => return Err(behind(newest)),
            Ok(_) => Supersedes::Older,
            Err(why) => return Err(Failure::BadContext(why.to_string())),
        },
    };
    Ok((plan, seen))
}

/// The expiry time of a write: its own, or else by the keyspace's TTL. The TTL counts from the first
/// attempt's timestamp, so that all retries agree, unless that had to follow one from a wrong clock.
pub(crate) fn expiry(keyspace_info: &KeyspaceInfo, request: &PutRequest, now_ms: u64) -> Option<u64> {
    match request.body {
        VersionBody::Value(_) => request
            .expires
            .or_else(|| Some(request.issued.time_ms(now_ms).saturating_add(keyspace_info.ttl_ms?))),
        VersionBody::Tombstone => request.expires,
    }
}

/// Validates a get, and returns its route.
pub(crate) fn validate_get(
    view: &mut View,
    keyspace_info: &KeyspaceInfo,
    request: &GetRequest,
) -> Result<Plan, Failure> {
    let ring = view.ring.as_mut().ok_or(Failure::NotReady)?;
    let plan = ring.plan(keyspace_info, &request.key, request.level.unwrap_or(keyspace_info.read));
    match &plan.need {
        Ok(_) => Ok(plan),
        Err(why) => Err(unmeetable(*why)),
    }
}

/// The versions that a write supersedes, from its context or the keyspace's rule for blind writes.
fn seen(ring: &Ring, keyspace_info: &KeyspaceInfo, request: &PutRequest) -> Result<Supersedes, Failure> {
    match &request.context {
        // The value is probably the rendering of a counter or collection, which must not be written back.
        ContextArg::Token(text)
            if keyspace_info.conflicts == Conflicts::LastWriteWins && Token::is_read_only(text) =>
        {
            Err(Failure::BadContext(BadToken::ReadOnly.to_string()))
        }
        // The context is irrelevant: the later write wins.
        _ if keyspace_info.conflicts == Conflicts::LastWriteWins => Ok(Supersedes::Older),
        ContextArg::Sibling => Ok(Supersedes::Nothing),
        ContextArg::Blind => match keyspace_info.blind {
            Blind::Supersede => Ok(Supersedes::Older),
            Blind::Sibling => Ok(Supersedes::Nothing),
            Blind::Reject => Err(Failure::ContextNeeded),
        },
        ContextArg::Token(text) => open_token(ring, keyspace_info, request, text),
    }
}

/// The versions that a token covers. The write's timestamp must be after all of them.
fn open_token(
    ring: &Ring,
    keyspace_info: &KeyspaceInfo,
    request: &PutRequest,
    text: &str,
) -> Result<Supersedes, Failure> {
    let token = Token::open(text, &ring.record().mac_keys, keyspace_info.id, &request.key);
    match token.map(Token::into_supersedes).map_err(|why| Failure::BadContext(why.to_string()))? {
        Supersedes::Token { clocks, .. } if request.issued <= clocks.newest => Err(behind(clocks.newest)),
        seen => Ok(seen),
    }
}
