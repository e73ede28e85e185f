//! An operation on one key, and the ways in which it can fail.

use crate::requester::Requester;
use crate::shard::{Shard, StoredState};
use alloc::boxed::Box;
use anser_model::merkle::TreeId;
use anser_model::state::Write;
use anser_model::{Key, KeyState};
use anser_proto::Refusal;
use anser_proto::register::{RegisterAction, RegisterRequest};
use anser_proto::replicate::{KeyLocation, ReadMode};
use anser_proto::update::ApplyCommands;
use bytes::Bytes;

/// A request for one key.
#[derive(Debug)]
pub(crate) struct Operation {
    pub requester: Requester,
    /// The key's keyspace and partition, and the requester's GC generation.
    pub place: KeyLocation,
    pub key: Key,
    pub action: Action,
    /// Whether the state comes from a hint that is being handed off.
    pub is_handoff: bool,
}

/// The effect of an operation on its key.
#[derive(Debug)]
pub(crate) enum Action {
    /// Mint a version, unless the write is a retry of a known one.
    Mint(Box<Write>),
    /// Merge an encoded state from another replica.
    Store(Bytes),
    /// Return the state or its digest.
    Read(ReadMode),
    /// Erase the key, unless it has versions that this encoded state lacks.
    Erase(Bytes),
    /// Take a step of consensus on a register.
    Register(Box<RegisterRequest>),
    /// Execute a batch of updates.
    Update(Box<ApplyCommands>),
}

/// Why an operation failed. Nothing was written, and the requester has not been answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OperationError {
    Refused(Refusal),
    /// The key's stored state cannot be decoded.
    CorruptState,
    /// The operation contains a dot with this shard's instance ID that the shard never minted. Another
    /// process uses the same ID, so the writes of either could hide those of the other.
    DuplicateInstance,
}

impl From<Refusal> for OperationError {
    fn from(refusal: Refusal) -> OperationError {
        OperationError::Refused(refusal)
    }
}

impl Operation {
    pub(super) fn tree(&self) -> TreeId {
        TreeId { partition: self.place.partition, keyspace: self.place.keyspace }
    }

    pub(super) fn may_write(&self) -> bool {
        match &self.action {
            Action::Read(_) => false,
            Action::Register(request) => !matches!(request.action, RegisterAction::Read),
            Action::Mint(_) | Action::Store(_) | Action::Erase(_) | Action::Update(_) => true,
        }
    }

    /// The approximate memory that the operation occupies while it waits.
    pub(super) fn payload_bytes(&self) -> usize {
        let action = match &self.action {
            Action::Mint(write) => anser_proto::client::body_bytes(&write.body),
            Action::Store(state) | Action::Erase(state) => state.len(),
            Action::Read(_) => 0,
            Action::Register(request) => return request.payload_bytes(),
            Action::Update(request) => return request.payload_bytes(),
        };
        self.key.as_bytes().len() + action
    }
}

pub(super) fn decode(stored: &StoredState) -> Result<KeyState, OperationError> {
    let Some(bytes) = &stored.encoded else { return Ok(KeyState::default()) };
    KeyState::decode_shared(bytes).map_err(|_| OperationError::CorruptState)
}

pub(super) fn encoded(shard: &Shard, stored: &StoredState) -> Bytes {
    stored.encoded.as_ref().unwrap_or(&shard.empty_state).clone()
}
