//! Validates the requests to linearizable keyspaces, and translates them to commands.
//!
//! Puts, deletes and gets run through consensus too, so that clients which know only those need no change. A
//! context token makes the write conditional on the revision that it holds.

use super::target::Target;
use crate::quorum::route::KeyspaceInfo;
use crate::quorum::view::View;
use crate::types::commands::check_limits;
use alloc::vec;
use anser_model::state::register::{CONFIRMATIONS_MAX, Request};
use anser_model::types::operation::{
    COMMANDS_MAX, Command, Expiry, STEP_COMMANDS_MAX, TransactionCommand, Value,
};
use anser_model::{Hlc, Key, RequestId, VersionBody};
use anser_proto::client::{Failure, PutRequest};
use anser_proto::consensus::limits::KeyLimits;
use anser_proto::consensus::register::ExecuteRequest;
use anser_proto::objection::Objection;
use anser_proto::replace::EXPIRES_NEVER;
use anser_proto::types::condition::condition_of;
use anser_proto::{Capability, Role};

/// The message that a request came in, which determines its answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RequestForm {
    Execute,
    Put,
    Get,
    /// A slow read at the local proposer, for tombstone GC.
    GcRead,
}

/// A valid request with its route.
pub(crate) struct Validated {
    pub(super) form: RequestForm,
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
        check_transaction(&execute.request)?;
        // A forwarding coordinator has checked this, and may have learned of the upgrade before this one.
        let allows = |capability| from == Role::Coordinator || view.protocol.supports(capability);
        let may_extend = allows(Capability::KeptReplies);
        if execute.request.extension.is_some() && !may_extend {
            return Err(Objection::ExtensionUnsupported.into());
        }
        if !allows(Capability::LargeTransactions) && execute.request.is_renewal() {
            return Err(Objection::ExtensionUnsupported.into());
        }
        if execute.request.confirmations().len() > CONFIRMATIONS_MAX {
            return Err(Objection::TooManyCommands.into());
        }
        let ring = view.ring.as_mut().ok_or(Failure::NotReady)?;
        let is_gc_read = from == Role::Replica && execute.request.is_read();
        let form = if is_gc_read { RequestForm::GcRead } else { RequestForm::Execute };
        Validated { form, target: Target::new(ring, keyspace_info, execute.key)?, request: execute.request }
            .within_limits(view)
    }

    pub fn put(view: &mut View, keyspace_info: &KeyspaceInfo, put: PutRequest) -> Result<Validated, Failure> {
        let ring = view.ring.as_mut().ok_or(Failure::NotReady)?;
        let condition = condition_of(&put.context, &ring.record().mac_keys, keyspace_info.id, &put.key)?;
        let expiry = match put.expires {
            None => Expiry::KeyspaceDefault,
            Some(EXPIRES_NEVER) => Expiry::Never,
            Some(at_ms) => Expiry::AtMs(at_ms),
        };
        let command = match put.body {
            VersionBody::Value(bytes) => Command::Put { value: Value::Bytes(bytes), expiry, condition },
            VersionBody::Tombstone => Command::Delete { condition },
        };
        let request = Request {
            rid: put.rid,
            issued: put.issued,
            retry: put.retry,
            commands: vec![command],
            extension: None,
        };
        Validated { form: RequestForm::Put, target: Target::new(ring, keyspace_info, put.key)?, request }
            .within_limits(view)
    }

    pub fn get(view: &mut View, keyspace_info: &KeyspaceInfo, key: Key) -> Result<Validated, Failure> {
        let ring = view.ring.as_mut().ok_or(Failure::NotReady)?;
        Ok(Validated {
            form: RequestForm::Get,
            target: Target::new(ring, keyspace_info, key)?,
            request: read(),
        })
    }

    fn within_limits(self, view: &mut View) -> Result<Validated, Failure> {
        // Not tied to this node's view of the protocol, which can lag behind the sender's. Only a gateway
        // that knows that every member accepts long steps sends one.
        let commands_max =
            if self.request.transaction().is_some() { STEP_COMMANDS_MAX } else { COMMANDS_MAX };
        check_limits(&self.request.commands, commands_max, view.config.value_bytes_max)?;
        // The proposer would refuse it only after a round, when the client may have sent a retry and can no
        // longer reissue the write. A retry is passed on, since its result may be recorded.
        if !self.request.retry && !self.request.is_read() {
            view.check_not_ahead(self.request.issued)?;
        }
        view.learn_stamp(self.request.issued);
        Ok(self)
    }
}

/// Refuses a step of a transaction that no driver sends.
fn check_transaction(request: &Request) -> Result<(), Failure> {
    let rest = request.commands.get(1..).unwrap_or_default();
    let is_valid_step = match request.transaction() {
        Some(step) if step.is_repeatable() => rest.is_empty(),
        Some(step @ TransactionCommand::Commit { secondaries, .. }) => {
            KeyLimits::SCRIPT.check(secondaries.len() + 1, step.payload_bytes()).is_ok()
        }
        _ => true,
    };
    let is_valid = is_valid_step && !rest.iter().any(|command| matches!(command, Command::Transaction(_)));
    if is_valid { Ok(()) } else { Err(Objection::InvalidStep.into()) }
}

/// A read is never recorded, so it needs no ID or timestamp.
pub(crate) fn read() -> Request {
    Request {
        rid: RequestId { writer: 0, seq: 0 },
        issued: Hlc::default(),
        retry: false,
        commands: vec![Command::Get],
        extension: None,
    }
}
