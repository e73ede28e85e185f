//! I-320: a confirmed reply leaves its register, and a receiver gets no further reply while its share is
//! full.
//!
//! The bound of a whole key is not checked, since a run would need several large replies of dead receivers.

use super::{short_id, short_proposal};
use crate::oracle::KeptReply;
use anser_model::RequestId;
use anser_model::state::register::{KEPT_BYTES_PER_RECEIVER_MAX, Proposal};

/// Checks that the reply of request `rid` may join those that its proposal keeps so far.
pub(crate) fn check_share(kept: &[KeptReply], rid: &RequestId) -> Result<(), String> {
    let own = kept.iter().filter(|reply| reply.rid.writer == rid.writer);
    let bytes: usize = own.map(|reply| reply.bytes).sum();
    if bytes < KEPT_BYTES_PER_RECEIVER_MAX {
        return Ok(());
    }
    Err(format!("pop {} was applied while its receiver had {bytes} unconfirmed bytes", short_id(rid)))
}

/// Checks the number of a proposal's replies against those of its parent and its batch, less the confirmed
/// ones.
pub(crate) fn check_count(proposal: &Proposal, count_max: usize) -> Result<(), String> {
    let count = proposal.kept_replies();
    if count <= count_max {
        return Ok(());
    }
    Err(format!("proposal {} keeps {count} replies instead of {count_max}", short_proposal(proposal.id())))
}
