//! Samples of the messages of updates.

use super::samples::{key, place, write};
use crate::Body;
use crate::client::{ClientReply, ClientRequest, Failure, Outcome};
use crate::consensus::mismatch::Mismatch;
use crate::consensus::register::ExecuteRequest;
use crate::replicate::{ReadMode, ReplicaReply, ReplicaRequest};
use crate::types::update::{AdoptMint, Applied, ApplyCommands, Batch};
use anser_model::state::Supersedes;
use anser_model::types::operation::{Command, Reply, SetCommand, StringCommand};
use anser_model::{GcGeneration, Hlc, KeyspaceName, VersionBody};
use bytes::Bytes;

const STATE: Bytes = Bytes::from_static(b"state");

pub(super) fn samples() -> Vec<Body> {
    let add = Command::Set(SetCommand::Add(vec![Bytes::from_static(b"member")]));
    let members = Command::Set(SetCommand::Members);
    let probe = || Box::new(ExecuteRequest::probe(KeyspaceName::default(), key()));
    let execute = |commands| {
        let mut execute = probe();
        execute.request.commands = commands;
        Body::Client(ClientRequest::Execute(execute))
    };
    let apply = |batch| {
        Body::Replicate(ReplicaRequest::ApplyCommands(Box::new(ApplyCommands {
            place: place(),
            key: key(),
            learned: Some(STATE),
            clock: Hlc(5),
            default_ttl_ms: Some(6),
            value_bytes_max: 7,
            batch,
        })))
    };
    let newest = Hlc(8);
    let gc_generation = GcGeneration(2);
    let replies = vec![vec![Reply::Integer(-1)], vec![]];
    let applied = Applied { state: STATE, is_edited: true, replies, newest, gc_generation };
    let write = Box::new(write(VersionBody::Value(Bytes::from_static(b"value")), Supersedes::Ordered));
    let adopt = AdoptMint { place: place(), key: key(), state: STATE, asked_at_us: 10 };
    vec![
        execute(vec![members.clone()]),
        execute(vec![members, add.clone()]),
        Body::ForwardExecute(probe()),
        apply(Batch::Requests(vec![vec![add], vec![Command::String(StringCommand::Increment(-2))]])),
        apply(Batch::Purge),
        Body::Replicated(ReplicaReply::Applied(Box::new(applied))),
        Body::Replicate(ReplicaRequest::ReadState { place: place(), key: key(), want: ReadMode::Stamp }),
        Body::Replicated(ReplicaReply::Stamp { newest, has_cells: true, gc_generation }),
        Body::ClientReply(ClientReply { clock: Hlc(9), outcome: Outcome::Failed(Failure::SupersedeNeeded) }),
        Body::ClientReply(ClientReply {
            clock: Hlc(9),
            outcome: Outcome::Failed(Failure::RevisionMismatch(Mismatch(Some(
                anser_model::types::operation::Revision(7),
            )))),
        }),
        Body::Replicate(ReplicaRequest::MintRemote { place: place(), key: key(), write, is_unread: true }),
        Body::Replicate(ReplicaRequest::AdoptMint(Box::new(adopt))),
    ]
}
