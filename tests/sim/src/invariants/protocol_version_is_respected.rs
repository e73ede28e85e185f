//! A node receives only messages of its protocol version. Features of a new version start only after all
//! members are durably known to support it.

use anser_model::KeyState;
use anser_model::operation::{Command, PieceCommand, TransactionCommand};
use anser_model::state::register::{Register, Request};
use anser_proto::client::{ClientReply, Failure, Outcome};
use anser_proto::gossip::Gossip;
use anser_proto::register::RegisterAction;
use anser_proto::replace::ordered_context;
use anser_proto::replicate::{ReplicaReply, ReplicaRequest};
use anser_proto::sync::SyncReply;
use anser_proto::{Body, Version};

/// The oldest protocol version at which a node may receive a message.
fn since(body: &Body) -> Version {
    match body {
        Body::Gossip(Gossip::HandedOff { .. }) => Version::SIX,
        Body::Gossip(gossip) if has_confirmations(gossip) => Version::SIX,
        _ if has_stubs(body) => Version::FIVE,
        Body::Blocked | Body::Detour(_) | Body::Indirect(_) | Body::ForwardUpdate(_) => Version::FIVE,
        Body::ForwardPut(put) if put.context == ordered_context() => Version::FOUR,
        Body::Channel(_) | Body::ChannelReply(_) => Version::FOUR,
        Body::Replicate(ReplicaRequest::Register(request)) if has_pages(&request.action) => Version::FOUR,
        Body::Replicate(ReplicaRequest::ReadSpan { .. })
        | Body::Replicated(ReplicaReply::PartialPage { .. }) => Version::FIVE,
        Body::ForwardPutReply(ClientReply { outcome: Outcome::Failed(Failure::Declined(_)), .. }) => {
            Version::FIVE
        }
        Body::Synced(SyncReply::Risks(_) | SyncReply::Cut(_)) => Version::FIVE,
        Body::Replicate(ReplicaRequest::Pin(_)) | Body::Replicated(ReplicaReply::Pin(_)) => Version::FIVE,
        Body::Replicate(ReplicaRequest::Follow(_)) | Body::Replicated(ReplicaReply::Journal(_)) => {
            Version::FIVE
        }
        Body::Gateway(_) | Body::GatewayReply(_) => Version::FIVE,
        Body::Gossip(Gossip::Stuttering { .. }) => Version::FOUR,
        Body::Gossip(Gossip::Join(_) | Gossip::JoinReply(_)) => Version::FIVE,
        Body::Replicate(ReplicaRequest::ListRange(_) | ReplicaRequest::Arm(_))
        | Body::Replicated(ReplicaReply::Listed(_) | ReplicaReply::Armed | ReplicaReply::Changed)
        | Body::Synced(SyncReply::GroupsListed { .. }) => Version::FOUR,
        Body::ForwardExecute(execute) if execute.request.commands.iter().any(is_for_guesses) => Version::FIVE,
        Body::ForwardExecute(execute) if is_long_commit(&execute.request) => Version::FIVE,
        Body::ForwardExecute(execute) if execute.request.transaction().is_some() => Version::FOUR,
        Body::Replicate(ReplicaRequest::Register(request)) => match &request.action {
            RegisterAction::Accept { state } if Register::encoded_pending(state).is_some() => Version::FOUR,
            _ => Version::OLDEST,
        },
        _ => Version::OLDEST,
    }
}

fn is_for_guesses(command: &Command) -> bool {
    match command {
        Command::Transaction(step) => {
            matches!(**step, TransactionCommand::Replace { .. } | TransactionCommand::Apply { .. })
        }
        command => command.is_peek() || *command == Command::Piece(PieceCommand::Image),
    }
}

fn is_long_commit(request: &Request) -> bool {
    matches!(request.transaction(), Some(TransactionCommand::Commit { .. })) && request.commands.len() > 1
}

fn has_confirmations(gossip: &Gossip) -> bool {
    // A record starts with its format.
    let needs_them = |record: &[u8]| record.first().is_some_and(|format| *format >= 8);
    match gossip {
        Gossip::Accept { record, .. } => needs_them(record),
        Gossip::PushRing { records } => records.iter().any(|record| needs_them(record)),
        _ => false,
    }
}

fn has_stubs(body: &Body) -> bool {
    match body {
        Body::Replicate(
            ReplicaRequest::StoreState { state, .. } | ReplicaRequest::PurgeState { state, .. },
        )
        | Body::Replicated(ReplicaReply::State { state, .. }) => KeyState::encoded_has_stubs(state),
        Body::Replicated(ReplicaReply::Page { entries, .. } | ReplicaReply::Range { entries, .. }) => {
            entries.iter().any(|entry| KeyState::encoded_has_stubs(&entry.state))
        }
        _ => false,
    }
}

fn has_pages(action: &RegisterAction) -> bool {
    matches!(action, RegisterAction::Accept { state } if Register::decode_if_backed(state).is_some())
}

/// Checks a message on a connection that negotiated `version`.
pub fn check(body: &Body, version: Version) -> Result<(), String> {
    if since(body) <= version {
        Ok(())
    } else {
        Err(format!("a node received {body:?} on a connection with protocol version {version}"))
    }
}

/// Checks a node's adoption of the cluster protocol `version`. `oldest` is the lowest version of any member,
/// and `durable` whether the node's directory already records the adoption.
pub fn check_adoption(version: Version, oldest: Version, durable: bool) -> Result<(), String> {
    if version <= oldest && durable {
        Ok(())
    } else {
        Err(format!(
            "protocol version {version} was adopted while a member runs {oldest}; durable: {durable}"
        ))
    }
}
