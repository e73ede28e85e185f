//! An operation on one key, and the ways in which it can fail.

use crate::requester::Requester;
use crate::shard::{Shard, StoredState};
use alloc::boxed::Box;
use anser_model::merkle::TreeId;
use anser_model::state::Write;
use anser_model::{Context, Hlc, Key, KeyState};
use anser_proto::Refusal;
use anser_proto::consensus::register::{RegisterAction, RegisterRequest};
use anser_proto::replicate::{KeyLocation, ReadMode};
use anser_proto::types::update::{AdoptMint, ApplyCommands};
use anser_storage::Stored;
use bytes::Bytes;

/// A request for one key.
#[derive(Debug)]
pub(crate) struct KeyOperation {
    pub requester: Requester,
    /// The key's keyspace and partition, and the requester's GC generation.
    pub place: KeyLocation,
    pub key: Key,
    pub action: KeyAction,
    /// Whether the state comes from a hint that is being handed off.
    pub is_handoff: bool,
}

/// The effect of an operation on its key.
#[derive(Debug)]
pub(crate) enum KeyAction {
    /// Mint a version, unless the write is a retry of a known one.
    Mint(Box<Write>),
    /// Mint a `Set` for another node's coordinator.
    MintRemote { write: Box<Write>, is_unread: bool },
    /// Merge the state of a remote mint, and reply as to a mint.
    Adopt(Box<AdoptMint>),
    /// Merge an encoded state from another replica.
    Store(Bytes),
    /// Return the state or its digest.
    Read(ReadMode),
    /// Erase the key, unless it has versions that this encoded state lacks.
    Erase(Bytes),
    /// Remove these entries from the key's context.
    Trim(Context),
    /// Take a step of consensus on a register.
    Register(Box<RegisterRequest>),
    /// Execute a batch of updates.
    Update(Box<ApplyCommands>),
}

/// Why an operation failed. Nothing was written, and the requester has not been answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OperationError {
    Refused(Refusal),
    /// Only the head of the key's state has been read. The operation must be repeated on the complete state.
    NeedsValues,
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

impl KeyOperation {
    pub(crate) fn tree(&self) -> TreeId {
        TreeId { partition: self.place.partition, keyspace: self.place.keyspace }
    }

    pub(crate) fn may_write(&self) -> bool {
        match &self.action {
            KeyAction::Read(_) => false,
            KeyAction::Register(request) => !matches!(request.action, RegisterAction::Read),
            KeyAction::Mint(_)
            | KeyAction::MintRemote { .. }
            | KeyAction::Adopt(_)
            | KeyAction::Store(_)
            | KeyAction::Erase(_)
            | KeyAction::Trim(_)
            | KeyAction::Update(_) => true,
        }
    }

    /// The approximate memory that the operation occupies while it waits.
    pub(crate) fn payload_bytes(&self) -> usize {
        let action = match &self.action {
            KeyAction::Adopt(adopt) => adopt.state.len(),
            KeyAction::Mint(write) | KeyAction::MintRemote { write, .. } => {
                anser_proto::client::body_bytes(&write.body)
            }
            KeyAction::Store(state) | KeyAction::Erase(state) => state.len(),
            KeyAction::Trim(extinct) => size_of_val(extinct.entries()),
            KeyAction::Read(_) => 0,
            KeyAction::Register(request) => return request.payload_bytes(),
            KeyAction::Update(request) => return request.payload_bytes(),
        };
        self.key.as_bytes().len() + action
    }
}

/// The complete encoded state, or `None` if the key does not exist.
pub(crate) fn complete(stored: &StoredState) -> Result<Option<&Bytes>, OperationError> {
    stored.entry.as_ref().map(|entry| entry.state().ok_or(OperationError::NeedsValues)).transpose()
}

pub(crate) fn decode(stored: &StoredState) -> Result<KeyState, OperationError> {
    let Some(bytes) = complete(stored)? else { return Ok(KeyState::default()) };
    KeyState::decode_shared(bytes).map_err(|_| OperationError::CorruptState)
}

/// Decodes the state for inspection only: its values may be empty.
pub(super) fn decode_metadata(stored: &StoredState) -> Result<KeyState, OperationError> {
    match &stored.entry {
        Some(head @ Stored::Head(_)) => head.without_values().map_err(|_| OperationError::CorruptState),
        Some(Stored::State(_)) | None => decode(stored),
    }
}

/// The greatest timestamp in the state.
pub(super) fn newest(stored: &StoredState) -> Result<Hlc, OperationError> {
    stored.entry.as_ref().map_or(Ok(Hlc::default()), Stored::newest).map_err(|_| OperationError::CorruptState)
}

pub(super) fn digest(stored: &StoredState) -> Result<u64, OperationError> {
    let Some(entry) = &stored.entry else { return Ok(KeyState::default().digest()) };
    entry.digest().map_err(|_| OperationError::CorruptState)
}

/// Applies `change`, which must have no other effect, and returns the new state. A head suffices if the
/// change supersedes all its values (I-103).
pub(super) fn updated<T>(
    stored: &StoredState,
    change: impl FnOnce(&mut KeyState) -> T,
) -> Result<(KeyState, T), OperationError> {
    let Some(entry) = &stored.entry else {
        let mut state = KeyState::default();
        let result = change(&mut state);
        return Ok((state, result));
    };
    entry.update(change).map_err(|_| OperationError::CorruptState)?.ok_or(OperationError::NeedsValues)
}

pub(crate) fn encoded(shard: &Shard, stored: &StoredState) -> Result<Bytes, OperationError> {
    Ok(complete(stored)?.unwrap_or(&shard.empty_state).clone())
}
