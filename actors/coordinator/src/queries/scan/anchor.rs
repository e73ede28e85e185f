//! The order in which a page of a linearizable keyspace reads its replicas.
//!
//! One current replica, the *anchor*, has the role that the local replica has in a fast read: it is listed
//! before any other is asked, and confirms after the last listing that it has not lost its data meanwhile.
//! Equal listings alone prove too little. A replica could list a proposal, lose it, and be rebuilt from a
//! peer just before that peer accepts and lists it; no quorum would ever have held the proposal. If a replica
//! other than the anchor is lost, its rebuild reads the anchor.

use super::registers::RegisterPage;
use super::states::ReplicaListing;
use super::{ScanPage, ScannedReplica, Status};
use crate::quorum::operation::{Cx, Progress};
use alloc::boxed::Box;
use alloc::vec::Vec;
use anser_model::{Key, NodeId};
use anser_proto::consensus::register::{RegisterAction, RegisterReply, RegisterRequest};
use anser_proto::queries::range::Boundary;
use anser_proto::replicate::{ReplicaReply, ReplicaRequest};
use anser_proto::{Body, Tick};

/// The progress of an attempt. A page of an available keyspace only lists.
#[derive(Debug, Default)]
pub(super) enum ScanPhase {
    /// Replicas are being listed, and none is the anchor yet.
    #[default]
    Listing,
    /// The anchor has been listed, and the other replicas are being listed.
    Anchored { anchor: NodeId, owner: u64 },
    /// The listings are complete, and the anchor's confirmation is awaited until `late_at`.
    Confirming { anchor: NodeId, late_at: Tick, page: RegisterPage },
    /// The undecided keys are being read. The page no longer restarts, since those reads do so themselves.
    Reading(RegisterPage),
}

impl ScanPage {
    /// Whether the next listing to arrive is the anchor's.
    pub(super) fn awaits_anchor(&self) -> bool {
        // Pins need no anchor, since they all show one instant.
        self.keyspace_info.is_linearizable
            && self.request.pins().is_none()
            && matches!(self.phase, ScanPhase::Listing)
    }

    /// The next replica to ask as the anchor, if those asked so far are late or have refused.
    pub(super) fn next_anchor(&self) -> Option<usize> {
        if self.sources.iter().any(ScannedReplica::is_expected) {
            return None;
        }
        let is_candidate = |source: &ScannedReplica| {
            matches!(source.status, Status::Unasked) && self.plan.is_current_replica(&source.node)
        };
        self.sources.iter().position(is_candidate)
    }

    /// Makes a listed replica the anchor. The replies still awaited from others may have been read before its
    /// listing, so they no longer count.
    pub(super) fn set_anchor(&mut self, anchor: NodeId, owner: u64) {
        self.phase = ScanPhase::Anchored { anchor, owner };
        let is_asked = |source: &ScannedReplica| matches!(source.status, Status::Asked { .. });
        let was_asked =
            |source: &ScannedReplica| source.node != anchor && !matches!(source.status, Status::Unasked);
        if self.sources.iter().any(was_asked) {
            self.attempt = self.attempt.next();
            self.sources.sort_by_key(is_asked);
            self.sources
                .iter_mut()
                .filter(|source| is_asked(source))
                .for_each(|source| source.status = Status::Unasked);
        }
    }

    /// Ends the listing, and asks the anchor to confirm.
    pub(super) fn confirm(
        &mut self,
        anchor: NodeId,
        owner: u64,
        next: Option<&Boundary>,
        cx: &mut Cx<'_>,
    ) -> Progress {
        // An owner belongs to a whole partition, so any key will do.
        let Ok(key) = Key::new("-") else { unreachable!("a key may have one byte") };
        let next_start = self.next_start(next);
        let sources = core::mem::take(&mut self.sources);
        let states = &mut self.states;
        let listings: Vec<&ReplicaListing> = sources
            .iter()
            .filter_map(ScannedReplica::listing)
            .filter(|listing| states.cover(listing, next))
            .collect();
        let page =
            RegisterPage::new(states, &listings, next, next_start, self.request.form(), cx.now.wall_ms);
        self.phase = ScanPhase::Confirming { anchor, late_at: cx.now.tick.plus_us(self.late_after_us), page };
        let place = cx.view.place(self.keyspace_info.id, &self.plan);
        let request = RegisterRequest { place, key, action: RegisterAction::Confirm { owner } };
        cx.view.ask(anchor, self.header(), ReplicaRequest::Register(Box::new(request)), cx.out);
        Progress::Wait
    }

    /// Handles a message of the anchor while its confirmation is awaited.
    pub(super) fn on_confirmation(&mut self, body: Body, cx: &mut Cx<'_>) -> Progress {
        if let Body::Refused(_) | Body::Replicated(ReplicaReply::Register(RegisterReply::OwnerChanged)) = body
        {
            return self.restart_soon(cx);
        }
        if !matches!(body, Body::Replicated(ReplicaReply::Register(RegisterReply::Confirmed))) {
            return Progress::Wait;
        }
        let ScanPhase::Confirming { mut page, .. } = core::mem::take(&mut self.phase) else {
            return Progress::Wait;
        };
        let progress = page.start_reads(&self.request.scan.keyspace, self.header(), cx);
        self.phase = ScanPhase::Reading(page);
        progress
    }
}
