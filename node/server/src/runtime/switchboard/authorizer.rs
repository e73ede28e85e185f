//! Gives the network the node's newest ring record for its authorization decisions, and counts denials.
//!
//! Invariant: a record is enforced before any other actor learns of it.

use anser_machine::Fact;
use anser_model::NodeId;
use anser_model::ring::Record;
use anser_proto::Envelope;
use anser_proto::access::{self, Denial};
use anser_quic::Identity;
use std::sync::{Arc, PoisonError, RwLock};

const DENIED: &str = "anser_access_denied_total";

/// Checks senders against the latest ring record.
pub(crate) struct Authorizer {
    record: RwLock<Option<Arc<Record>>>,
}

impl Authorizer {
    /// An authorizer without a ring record. Registers the denial counters.
    pub(crate) fn new() -> Authorizer {
        for reason in Denial::PERMANENT.into_iter().filter_map(Denial::reason) {
            metrics::counter!(DENIED, "reason" => reason).increment(0);
        }
        Authorizer { record: RwLock::new(None) }
    }

    /// Adopts a new ring record.
    pub(crate) fn on_fact(&self, fact: &Fact) {
        let Fact::RingAdopted(record) = fact else { return };
        let previous =
            self.record.write().unwrap_or_else(PoisonError::into_inner).replace(Arc::clone(record));
        if previous.is_some_and(|previous| previous.access != record.access) {
            tracing::info!(
                step = record.ring_version.0,
                "enforcing a changed access list; `anser access list` shows it"
            );
        }
    }

    /// Decides whether a message may be delivered.
    pub(crate) fn authorize(&self, sender: &Identity, envelope: &Envelope) -> Result<(), Denial> {
        let record = self.record.read().unwrap_or_else(PoisonError::into_inner);
        access::authorize(sender.sender(), envelope, record.as_deref())
    }

    /// Whether every message of a batch may be delivered.
    pub(crate) fn authorizes_all(&self, sender: &Identity, batch: &[Envelope]) -> bool {
        let record = self.record.read().unwrap_or_else(PoisonError::into_inner);
        let sender = sender.sender();
        batch.iter().all(|envelope| access::authorize(sender, envelope, record.as_deref()).is_ok())
    }

    /// Whether the newest record lists a node.
    pub(crate) fn is_member(&self, node: &NodeId) -> bool {
        let record = self.record.read().unwrap_or_else(PoisonError::into_inner);
        record.as_deref().is_some_and(|record| record.entry(node).is_some())
    }

    /// Whether the newest record lists two nodes in different data centres.
    pub(crate) fn are_remote(&self, nodes: [&NodeId; 2]) -> bool {
        let record = self.record.read().unwrap_or_else(PoisonError::into_inner);
        let entries = nodes.map(|node| record.as_deref()?.entry(node));
        matches!(entries, [Some(one), Some(other)] if one.dc != other.dc)
    }

    /// Whether an identity's connections are refused.
    pub(crate) fn is_revoked(&self, identity: &Identity) -> bool {
        let record = self.record.read().unwrap_or_else(PoisonError::into_inner);
        record.as_deref().is_some_and(|record| access::is_revoked(identity.sender(), record))
    }
}

/// Counts a denied message or connection.
pub(crate) fn count_denial(reason: &'static str) {
    metrics::counter!(DENIED, "reason" => reason).increment(1);
}
