//! Validates a request's keyspace, value size, consistency level and context before any replica is asked.

use crate::quorum::failure::{behind, too_large, unmeetable};
use crate::quorum::route::{KeyspaceInfo, Plan, Ring};
use crate::quorum::view::View;
use crate::types::commands::check_limits;
use alloc::collections::BTreeSet;
use alloc::string::ToString;
use alloc::vec::Vec;
use anser_model::key::KEY_BYTES_MAX;
use anser_model::ring::{Blind, Conflicts};
use anser_model::state::Supersedes;
use anser_model::token::BadToken;
use anser_model::types::operation::Command;
use anser_model::types::pages::{is_page_key, one_step};
use anser_model::{KeyspaceId, KeyspaceName, PartitionId, Token, VersionBody};
use anser_proto::Capability;
use anser_proto::client::{ClientRequest, ContextArg, Failure, GetRequest, PutRequest, body_bytes};
use anser_proto::objection::Objection;
use anser_proto::queries::scan::ScanRequest;
use anser_proto::queries::snapshot::{ExactSelection, PinQuorum, ReadChanges, ReadPages};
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

/// Validates a get or a request of read commands, and returns its route.
pub(crate) fn validate_get(
    view: &mut View,
    keyspace_info: &KeyspaceInfo,
    request: &GetRequest,
    commands: Option<&[Command]>,
) -> Result<Plan, Failure> {
    check_limits(commands.unwrap_or_default(), view.config.value_bytes_max)?;
    let ring = view.ring.as_mut().ok_or(Failure::NotReady)?;
    let plan = ring.plan(keyspace_info, &request.key, request.level.unwrap_or(keyspace_info.read));
    match &plan.need {
        Ok(_) => Ok(plan),
        Err(why) => Err(unmeetable(*why)),
    }
}

/// Validates a scan page, and returns its route.
pub(crate) fn validate_scan(view: &mut View, request: &ScanRequest) -> Result<(KeyspaceInfo, Plan), Failure> {
    let ring = view.ring.as_mut().ok_or(Failure::NotReady)?;
    let keys = &request.keys;
    let keyspace_info = identify(ring, &request.keyspace, keys.keyspace)?;
    if keys.partition.0 >= ring.record().partitions || keys.first > keys.last {
        return Err(Objection::OutsideRing.into());
    }
    let plan = ring.partition_plan(&keyspace_info, keys.partition, keyspace_info.read_level(request.level));
    match &plan.need {
        Ok(_) => Ok((keyspace_info, plan)),
        Err(why) => Err(unmeetable(*why)),
    }
}

/// The keyspace that a request names by both its name and its ID.
pub(crate) fn identify(ring: &Ring, name: &KeyspaceName, id: KeyspaceId) -> Result<KeyspaceInfo, Failure> {
    if id > ring.record().last_keyspace {
        // The client has seen a newer ring record.
        return Err(Failure::NotReady);
    }
    // Grants were checked by name, so the ID must be that keyspace's.
    ring.keyspace(name).filter(|keyspace_info| keyspace_info.id == id).ok_or(Failure::UnknownKeyspace)
}

/// Validates the keyspaces of a cut, and returns their IDs.
pub(crate) fn validate_cut(
    view: &View,
    keyspaces: &[(KeyspaceId, KeyspaceName)],
) -> Result<Vec<KeyspaceId>, Failure> {
    let ring = view.ring.as_ref().ok_or(Failure::NotReady)?;
    let mut ids = BTreeSet::new();
    for (id, name) in keyspaces {
        if !identify(ring, name, *id)?.is_linearizable {
            return Err(Failure::NotLinearizable);
        }
        if !ids.insert(*id) {
            return Err(Objection::InvalidSnapshot.into());
        }
    }
    // Without a keyspace, no grant would have been checked.
    if ids.is_empty() { Err(Objection::InvalidSnapshot.into()) } else { Ok(ids.into_iter().collect()) }
}

/// Validates a read of a partition's pins, and returns its route.
pub(crate) fn validate_pins(
    view: &View,
    keyspace_info: &KeyspaceInfo,
    partition: PartitionId,
    quorum: &PinQuorum,
) -> Result<Plan, Failure> {
    let ring = view.ring.as_ref().ok_or(Failure::NotReady)?;
    if !keyspace_info.is_linearizable {
        return Err(Failure::NotLinearizable);
    }
    if !quorum.is_well_formed() {
        return Err(Objection::InvalidSnapshot.into());
    }
    Ok(ring.pinned_plan(partition, quorum))
}

/// Validates a read of the pinned pages of a collection, and returns its route.
pub(crate) fn validate_pinned_pages(view: &View, request: &ReadPages) -> Result<Plan, Failure> {
    let ring = view.ring.as_ref().ok_or(Failure::NotReady)?;
    let keyspace_info = identify(ring, &request.keyspace, request.keyspace_id)?;
    let is_one_step = one_step(request.pages.iter().copied()).len() == request.pages.len();
    if !is_one_step || ring.record().partition_of(keyspace_info.id, &request.key) != request.partition {
        return Err(Objection::InvalidSnapshot.into());
    }
    validate_pins(view, &keyspace_info, request.partition, &request.quorum)
}

/// Validates a read of keys of an exact point.
pub(crate) fn validate_exact_page(view: &View, request: &ReadChanges) -> Result<(), Failure> {
    let ring = view.ring.as_ref().ok_or(Failure::NotReady)?;
    if !view.protocol.supports(Capability::Feeds) {
        return Err(Failure::NotReady);
    }
    let keyspace_info = identify(ring, &request.keyspace, request.keyspace_id)?;
    let record = ring.record();
    let is_valid = match &request.keys {
        ExactSelection::Changed { from, last, .. } => {
            request.partition.0 < record.partitions
                && from.position <= *last
                && from.key.len() <= KEY_BYTES_MAX + 1
        }
        ExactSelection::Primary(key) => {
            !is_page_key(key.as_bytes()) && record.partition_of(keyspace_info.id, key) == request.partition
        }
    };
    if !is_valid {
        return Err(Objection::InvalidSnapshot.into());
    }
    validate_pins(view, &keyspace_info, request.partition, &request.quorum).map(drop)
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

/// Refuses a client's request for a page of a collection, or with a command that maintains pages.
pub(crate) fn refuse_pages(request: &ClientRequest) -> Result<(), Failure> {
    let is_reserved = match request {
        ClientRequest::Put(put) => is_page_key(put.key.as_bytes()),
        ClientRequest::Get(get) => is_page_key(get.key.as_bytes()),
        ClientRequest::CopyKey(copy) => is_page_key(copy.key.as_bytes()),
        ClientRequest::Wait(wait) => is_page_key(wait.selection.routing_key().as_bytes()),
        ClientRequest::Follow(follow) => is_page_key(follow.wait.selection.routing_key().as_bytes()),
        ClientRequest::Execute(execute) => {
            is_page_key(execute.key.as_bytes())
                || execute.request.commands.iter().any(|command| matches!(command, Command::Page(_)))
        }
        _ => false,
    };
    if is_reserved {
        return Err(Objection::Reserved.into());
    }
    Ok(())
}
