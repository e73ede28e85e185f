//! Validates the requests to linearizable keyspaces, translates them to commands, and answers them.
//!
//! Puts, deletes and gets run through consensus too, so that clients which know only those need no change. A
//! context token makes the write conditional on the revision that it holds.

use super::call::Call;
use super::target::Target;
use crate::commands::{Receipt, check_limits, executed};
use crate::failure::count_u8;
use crate::operation::Cx;
use crate::route::{KeyspaceInfo, Ring};
use crate::view::View;
use alloc::string::{String, ToString};
use alloc::vec;
use alloc::vec::Vec;
use anser_machine::{Count, RegisterCount};
use anser_model::operation::{Command, Condition, Expiry, Kind, Reply, Revision, Value};
use anser_model::state::register::Request;
use anser_model::token::{BadToken, RevisionToken};
use anser_model::{Body, Hlc, Key, KeyspaceId, Level, RequestId};
use anser_proto::Role;
use anser_proto::client::{
    ContextArg, Failure, GetReceipt, GetReply, Outcome, PutReceipt, PutReply, PutRequest, ShownVersion,
};
use anser_proto::mismatch::Mismatch;
use anser_proto::register::ExecuteRequest;
use anser_proto::replace::{self, EXPIRES_NEVER};

/// The message that a request came in, which determines its answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Form {
    Execute,
    Put,
    Get,
    /// A slow read at the local proposer, for tombstone GC.
    GcRead,
}

/// A valid request with its route.
pub(crate) struct Validated {
    pub(super) form: Form,
    pub(super) target: Target,
    pub(super) request: Request,
}

impl Validated {
    /// Commands from a client, another coordinator, or an actor of this node.
    pub fn execute(
        view: &mut View,
        keyspace_info: &KeyspaceInfo,
        execute: ExecuteRequest,
        from: Role,
    ) -> Result<Validated, Failure> {
        let ring = view.ring.as_mut().ok_or(Failure::NotReady)?;
        let form = if from == Role::Replica { Form::GcRead } else { Form::Execute };
        Validated { form, target: Target::new(ring, keyspace_info, execute.key)?, request: execute.request }
            .within_limits(view)
    }

    pub fn put(view: &mut View, keyspace_info: &KeyspaceInfo, put: PutRequest) -> Result<Validated, Failure> {
        let ring = view.ring.as_mut().ok_or(Failure::NotReady)?;
        let condition = condition(ring, keyspace_info.id, &put)?;
        let expiry = match put.expires {
            None => Expiry::KeyspaceDefault,
            Some(EXPIRES_NEVER) => Expiry::Never,
            Some(at_ms) => Expiry::AtMs(at_ms),
        };
        let command = match put.body {
            Body::Value(bytes) => Command::Put { value: Value::Bytes(bytes), expiry, condition },
            Body::Tombstone => Command::Delete { condition },
        };
        let request = Request { rid: put.rid, issued: put.issued, retry: put.retry, commands: vec![command] };
        Validated { form: Form::Put, target: Target::new(ring, keyspace_info, put.key)?, request }
            .within_limits(view)
    }

    pub fn get(view: &mut View, keyspace_info: &KeyspaceInfo, key: Key) -> Result<Validated, Failure> {
        let ring = view.ring.as_mut().ok_or(Failure::NotReady)?;
        Ok(Validated { form: Form::Get, target: Target::new(ring, keyspace_info, key)?, request: read() })
    }

    fn within_limits(self, view: &mut View) -> Result<Validated, Failure> {
        check_limits(&self.request.commands, view.config.value_bytes_max)?;
        // The proposer would refuse it only after a round, when the client may have sent a retry and can no
        // longer reissue the write. A retry is passed on, since its result may be recorded.
        if !self.request.retry && !self.request.is_read() {
            view.check_not_ahead(self.request.issued)?;
        }
        view.learn_stamp(self.request.issued);
        Ok(self)
    }
}

/// A read is never recorded, so it needs no ID or timestamp.
pub(crate) fn read() -> Request {
    Request {
        rid: RequestId { writer: 0, seq: 0 },
        issued: Hlc::default(),
        retry: false,
        commands: vec![Command::Get],
    }
}

/// The condition that a put's context stands for.
fn condition(ring: &Ring, keyspace: KeyspaceId, put: &PutRequest) -> Result<Condition, Failure> {
    let open = |text| RevisionToken::open(text, &ring.record().mac_keys, keyspace, &put.key);
    let refusal = |why: BadToken| Failure::BadContext(why.to_string());
    match &put.context {
        ContextArg::Blind => Ok(Condition::None),
        ContextArg::Sibling => {
            Err(Failure::BadContext("a linearizable keyspace has no siblings; omit the context".to_string()))
        }
        ContextArg::Token(text) => match replace::read_token(text) {
            None => open(text).map(RevisionToken::condition).map_err(refusal),
            Some("") => Ok(Condition::None),
            // The token only orders the put after its read, which consensus does anyway.
            Some(read) => match open(read) {
                Ok(_) | Err(BadToken::ReadOnly) => Ok(Condition::None),
                Err(why) => Err(refusal(why)),
            },
        },
    }
}

/// Sends a call's result to its requester.
pub(super) fn answer(call: Call, result: Result<Vec<Reply>, Failure>, cx: &mut Cx<'_>) {
    if let Err(Failure::BadClock { node_ms }) = &result {
        cx.view.note_requested(*node_ms);
    }
    let outcome = result.and_then(|replies| {
        let is_failed = |reply: &Reply| matches!(reply, Reply::ConditionFailed { .. });
        if call.requester.is_client() && replies.iter().any(is_failed) {
            cx.out.count(Count::Register(RegisterCount::ConditionFailed));
        }
        outcome(&call, replies, cx.view)
    });
    call.requester.answer(outcome.unwrap_or_else(Outcome::Failed), cx);
}

fn outcome(call: &Call, mut replies: Vec<Reply>, view: &View) -> Result<Outcome, Failure> {
    match (call.form, replies.as_mut_slice()) {
        (Form::Execute | Form::GcRead, _) => {
            let (replicas, durable) = participants(&call.target);
            let receipt =
                Receipt { replicas, durable, fallbacks: 0, ring_version: call.target.plan.ring_version };
            let failure = |too_large| if call.request.is_read() { too_large } else { call.unknown() };
            executed(replies, receipt).map(Outcome::Executed).map_err(failure)
        }
        (Form::Get, [Reply::Value(entry)]) => {
            let is_rendered = entry.as_ref().is_some_and(|entry| entry.value.kind() != Kind::String);
            let context = token(call, entry.as_ref().map(|entry| entry.revision), is_rendered, view)?;
            let (replicas, answered) = participants(&call.target);
            let receipt = GetReceipt {
                replicas,
                answered,
                fallbacks: 0,
                step: call.target.plan.ring_version,
                level: Level::Quorum,
            };
            Ok(Outcome::Get(GetReply {
                versions: entry.take().map(ShownVersion::from).into_iter().collect(),
                context,
                receipt,
            }))
        }
        (Form::Put, [Reply::Written { revision }]) => written(call, Some(*revision), view),
        (Form::Put, [Reply::Deleted { .. }]) => written(call, None, view),
        (Form::Put, [Reply::ConditionFailed { current }]) => {
            Err(Failure::BadContext(Mismatch(*current).to_string()))
        }
        // The recorded replies of another request, whose ID the client has used again.
        (Form::Get | Form::Put, _) => Err(call.unknown()),
    }
}

fn written(call: &Call, revision: Option<Revision>, view: &View) -> Result<Outcome, Failure> {
    let (replicas, durable) = participants(&call.target);
    let receipt = PutReceipt {
        replicas,
        durable,
        fallbacks: 0,
        step: call.target.plan.ring_version,
        level: Level::Quorum,
    };
    Ok(Outcome::Put(PutReply { context: token(call, revision, false, view)?, receipt }))
}

/// The size of the replica set, and of the majority that is known to have taken part.
fn participants(target: &Target) -> (u8, u8) {
    let replicas = target.plan.current_replicas().count();
    (count_u8(replicas), count_u8(replicas / 2 + 1))
}

fn token(
    call: &Call,
    revision: Option<Revision>,
    is_read_only: bool,
    view: &View,
) -> Result<String, Failure> {
    let mac_key = view.ring.as_ref().and_then(|ring| ring.record().mac_keys.first());
    let mac_key = mac_key.ok_or_else(|| call.unknown())?;
    let Target { keyspace, key, .. } = &call.target;
    Ok(match revision.filter(|_| is_read_only) {
        Some(revision) => RevisionToken::seal_read_only(revision, mac_key, *keyspace, key),
        None => RevisionToken(revision).seal(mac_key, *keyspace, key),
    })
}
