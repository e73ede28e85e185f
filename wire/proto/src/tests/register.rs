//! Samples of the messages of linearizable keyspaces, and their names in `golden.txt`.

use super::samples::{key, place};
use crate::client::{ClientReply, ClientRequest, Failure, Outcome};
use crate::consensus::register::{
    ExecuteReply, ExecuteRequest, RegisterAction, RegisterReply, RegisterRequest,
};
use crate::replicate::{ReplicaReply, ReplicaRequest};
use crate::{Body, Refusal};
use anser_model::state::register::{
    Ballot, Keeping, ProposalId, ReplyConfirmation, Request, RequestExtension, Verdict,
};
use anser_model::types::operation::{Command, Condition, Entry, Expiry, Rejection, Reply, Revision, Value};
use anser_model::types::pages::{FlushId, PageId, PageRef, Pages};
use anser_model::{GcGeneration, Hlc, KeyspaceId, KeyspaceName, Level, RequestId, RingVersion};
use bytes::Bytes;

const BALLOT: Ballot = Ballot { time: Hlc(1 << 56), owner: u64::MAX };
const ID: ProposalId = ProposalId { ballot: BALLOT, seq: 4 };
const REVISION: Revision = Revision(1 << 57);
const STATE: Bytes = Bytes::from_static(b"state");
const VALUE: Value = Value::Bytes(Bytes::from_static(b"value"));

/// A request with every kind of command, condition and expiry.
fn request() -> Request {
    let put = |expiry, condition| Command::Put { value: VALUE, expiry, condition };
    let commands = vec![
        Command::Get,
        put(Expiry::KeyspaceDefault, Condition::None),
        put(Expiry::Never, Condition::Absent),
        put(Expiry::AtMs(7), Condition::Present),
        Command::Delete { condition: Condition::Revision(REVISION) },
        Command::Increment { by: -2 },
        Command::Restore { value: VALUE, expiry: Expiry::AfterMs(8), above: REVISION },
    ];
    Request {
        rid: RequestId { writer: 1 << 100, seq: 9 },
        issued: Hlc(5),
        retry: true,
        commands,
        extension: None,
    }
}

fn extended_request() -> Request {
    let extension = RequestExtension {
        keeping: Some(Keeping { first: Hlc(4), until: Hlc(6) }),
        confirmations: vec![ReplyConfirmation { hash: 7, latest: Hlc(3) }],
        is_move: true,
        is_deferrable: true,
        first_issued_max: Some(Hlc(8)),
    };
    Request { extension: Some(Box::new(extension)), ..request() }
}

fn replies() -> Vec<Reply> {
    vec![
        Reply::Value(Some(Entry { value: VALUE, revision: REVISION, expires_at_ms: Some(7) })),
        Reply::Written { revision: REVISION },
        Reply::Deleted { existed: true },
        Reply::ConditionFailed { current: Some(REVISION) },
        Reply::Number { value: -2, revision: REVISION },
        Reply::Rejected(Rejection::NotAnInteger),
        Reply::Rejected(Rejection::Overflow),
        Reply::Rejected(Rejection::RevisionTooLarge),
    ]
}

pub(super) fn samples() -> Vec<Body> {
    let execute = |request| {
        let read_level = Some(Level::Quorum);
        let write_level = None;
        Box::new(ExecuteRequest {
            keyspace: KeyspaceName::default(),
            key: key(),
            request,
            read_level,
            write_level,
        })
    };
    let executed = ExecuteReply {
        replies: replies(),
        replicas: 3,
        durable: 2,
        fallbacks: 1,
        ring_version: RingVersion(3),
    };
    let outcomes = [
        Outcome::Executed(executed),
        Outcome::Modes(vec![(KeyspaceId(2), KeyspaceName::default())]),
        Outcome::Failed(Failure::NotLinearizable),
    ];
    let actions = [
        RegisterAction::Propose {
            requests: vec![request()],
            learned: Some(STATE),
            prepared: Some(BALLOT),
            pages: Pages::default(),
            lacks_room: false,
            supersedes: false,
        },
        RegisterAction::Read,
        RegisterAction::Confirm { owner: 6 },
        RegisterAction::Prepare { ballot: BALLOT, known: ID },
        RegisterAction::Accept { state: STATE },
        RegisterAction::AcceptFromReserve { state: STATE, is_last_resort: true },
        RegisterAction::FindWaiters,
    ];
    let verdicts = vec![Verdict::Replied(replies()), Verdict::TooOld { after: Hlc(5) }, Verdict::TooNew];
    let refusals = vec![Verdict::Withheld, Verdict::NoRoom, Verdict::Forgotten, Verdict::NoRoomForAnyAttempt];
    let gc_generation = GcGeneration(2);
    let answers = [
        RegisterReply::Preparing { ballot: BALLOT, known: ID, gc_generation },
        RegisterReply::Proposed { state: STATE, id: ID, verdicts, gc_generation },
        RegisterReply::State { state: STATE, owner: 6, gc_generation },
        RegisterReply::Confirmed,
        RegisterReply::OwnerChanged,
        RegisterReply::Voted { promised: BALLOT, newer: Some(STATE) },
        RegisterReply::Faulted(vec![PageRef {
            id: PageId { flush: FlushId([1, 2, 3]), hash: [4; 16] },
            height: 5,
            tuples: 6,
            bytes: 7,
        }]),
        RegisterReply::VotedWithoutRoom { promised: BALLOT, newer: Some(STATE), movable_bytes: 9 },
        RegisterReply::Proposed { state: STATE, id: ID, verdicts: refusals, gc_generation },
        RegisterReply::Waiters { exist: true },
    ];
    let mut bodies = vec![
        Body::Client(ClientRequest::Execute(execute(request()))),
        Body::Client(ClientRequest::Execute(execute(Request { commands: vec![Command::Get], ..request() }))),
        Body::Client(ClientRequest::Execute(execute(extended_request()))),
        Body::Client(ClientRequest::DescribeModes),
        Body::ForwardExecute(execute(request())),
        Body::Refused(Refusal::Lost),
    ];
    bodies.extend(outcomes.map(|outcome| Body::ClientReply(ClientReply { clock: Hlc(9), outcome })));
    bodies.extend(actions.map(|action| {
        Body::Replicate(ReplicaRequest::Register(Box::new(RegisterRequest {
            place: place(),
            key: key(),
            action,
        })))
    }));
    bodies.extend(answers.map(|reply| Body::Replicated(ReplicaReply::Register(reply))));
    bodies
}

pub(super) fn action_name(action: &RegisterAction) -> &'static str {
    match action {
        RegisterAction::Propose { .. } => "propose",
        RegisterAction::Read => "read",
        RegisterAction::Confirm { .. } => "confirm",
        RegisterAction::Prepare { .. } => "prepare",
        RegisterAction::Accept { .. } => "accept",
        RegisterAction::AcceptFromReserve { .. } => "accept from reserve",
        RegisterAction::FindWaiters => "find waiters",
    }
}

pub(super) fn reply_name(reply: &RegisterReply) -> &'static str {
    match reply {
        RegisterReply::Preparing { .. } => "preparing",
        RegisterReply::Proposed { verdicts, .. } if verdicts.contains(&Verdict::Withheld) => {
            "proposed in vain"
        }
        RegisterReply::Proposed { .. } => "proposed",
        RegisterReply::State { .. } => "state",
        RegisterReply::Confirmed => "confirmed",
        RegisterReply::OwnerChanged => "owner changed",
        RegisterReply::Voted { .. } => "voted",
        RegisterReply::Faulted(_) => "faulted",
        RegisterReply::VotedWithoutRoom { .. } => "voted without room",
        RegisterReply::Waiters { .. } => "waiters",
    }
}
