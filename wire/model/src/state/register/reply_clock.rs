//! The clock by which a register measures the silence of the receivers of its [kept replies](super::kept).
//!
//! It runs with the monotonic clock of the key's owner, so that no wrong wall clock can stop it. That leaves
//! out the time between the proposals of two owners, so it also catches up with the confirmed time.
//!
//! Invariant: it never goes back. Proposers whose wall clocks differ thus add their difference only once.
//!
//! ```text
//! owner 8 | tick | time
//! ```

use super::ProposingReplica;
use crate::encoding::{ByteReader, put_varint};
use alloc::vec::Vec;

/// The clock's reading at a proposal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ReplyClock {
    /// The proposer. A restart changes it, together with the origin of its monotonic clock.
    owner: u64,
    tick_ms: u64,
    /// The Unix time, unless a wall clock was wrong.
    pub time_ms: u64,
}

impl ReplyClock {
    pub const ENCODED_BYTES_MAX: usize = 8 + 2 * 10;

    /// The reading that follows `last`.
    pub fn after(last: Option<ReplyClock>, proposer: &ProposingReplica) -> ReplyClock {
        let ProposingReplica { owner, tick_ms, .. } = *proposer;
        let confirmed_ms = proposer.confirmed_clock_ms();
        let time_ms = match last {
            None => confirmed_ms.unwrap_or(proposer.clock.ms()),
            Some(last) => {
                let elapsed_ms = if last.owner == owner { tick_ms.saturating_sub(last.tick_ms) } else { 0 };
                last.time_ms.saturating_add(elapsed_ms).max(confirmed_ms.unwrap_or_default())
            }
        };
        ReplyClock { owner, tick_ms, time_ms }
    }

    pub fn encode_into(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.owner.to_le_bytes());
        put_varint(out, self.tick_ms);
        put_varint(out, self.time_ms);
    }

    pub fn read(reader: &mut ByteReader<'_>) -> Option<ReplyClock> {
        let owner = reader.u64()?;
        let tick_ms = reader.canonical_varint()?;
        let time_ms = reader.canonical_varint()?;
        Some(ReplyClock { owner, tick_ms, time_ms })
    }
}
