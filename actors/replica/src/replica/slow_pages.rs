//! Pages that take long to cross a slow link: keeps waiting for those that are needed, and cancels the rest.
//!
//! Invariant: a page that makes progress is not requested again.

use super::Replica;
use crate::transfer::merkle_diff::CatchingUp;
use anser_machine::{Now, Outbox};
use anser_model::{GcGeneration, Hlc};
use anser_proto::sync::{SyncReply, SyncRequest};
use anser_proto::{Body, Envelope};

/// How long a page is awaited after its last progress notice.
const STALL_MS: u64 = 10_000;

impl Replica {
    /// The source reports that a page is still on its way.
    pub(super) fn on_page_in_transit(&mut self, now: Now, notice: &Envelope, out: &mut Outbox) {
        let Envelope { from, to, op, step, deadline, .. } = *notice;
        let gc_generation = self.gc_generation();
        let awaited = match op.generation == self.config.generation {
            true if CatchingUp::is_one(op.seq) => self.catching_up.page_in_transit(from.node, op.seq),
            true => self.rebuild.awaited_page(from.node, op.seq),
            false => None,
        };
        if let Some((requested_in, timeout)) = awaited {
            let stalls_at = now.tick.plus_ms(STALL_MS);
            self.gc_paused_until = stalls_at;
            if requested_in >= gc_generation {
                *timeout = stalls_at;
                return;
            }
            // The page would be refused on arrival.
            *timeout = now.tick;
        }
        out.send(Envelope {
            from: to,
            to: from,
            op,
            step,
            deadline,
            body: Body::Synced(SyncReply::PageCancelled),
        });
    }

    /// Whether the request starts a tombstone GC run that must wait for a slow page. Each run invalidates all pages in transit, so a
    /// page that takes longer than the interval between runs would never be merged. Refusing a later stage would not help: the
    /// other members would advance their GC generation, and this shard follows them.
    pub(super) fn postpones_gc(&self, now: Now, request: &SyncRequest) -> bool {
        // With no floor, a node with an empty data directory asks for the current generation.
        let starts_run = matches!(request, SyncRequest::Fence { gc_generation: GcGeneration(0), floor } if *floor > Hlc(0));
        starts_run && now.tick < self.gc_paused_until
    }
}
