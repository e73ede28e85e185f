//! The proposer's response to page faults: it loads the pages, and repeats its `Propose`.
//!
//! Invariant (I-70): a missing page is never taken as empty. The proposer first decides the register without
//! any request, and a call fails only if that root still needs the page.

use super::{Basis, Proposer, Stage};
use crate::consensus::pages::wave::count;
use crate::consensus::pages::working_set::{BATCH_PAGES_BYTES_MAX, Load, WorkingSet, too_many_pages};
use crate::quorum::failure::Setback;
use crate::quorum::operation::Cx;
use alloc::vec::Vec;
use anser_machine::{Fact, PageCount};
use anser_model::types::pages::{PageId, PageRef};
use anser_proto::client::Failure;
use anser_proto::objection::Objection;
use anser_proto::risk::LostPage;

/// The page faults of the current batch.
#[derive(Debug, Default)]
pub(super) struct BatchFaults {
    pub working_set: WorkingSet,
    /// The pages that a quorum lacked in the last load.
    missing: Vec<PageId>,
    /// Whether no proposal has been decided since that load.
    pub needs_root: bool,
    /// Whether batches have a single call, in order to find the one that must fail.
    pub is_isolating: bool,
}

impl BatchFaults {
    pub fn on_decided(&mut self) {
        if !core::mem::take(&mut self.needs_root) {
            *self = BatchFaults::default();
        }
    }
}

impl Proposer {
    pub(super) fn on_faulted(&mut self, pages: Vec<PageRef>, basis: Basis, cx: &mut Cx<'_>) {
        self.stage = Stage::Loading(basis);
        if pages.iter().any(|page| self.faults.missing.contains(&page.id)) {
            count(PageCount::Lost, cx);
            cx.out.publish(Fact::LostPageRead(LostPage {
                keyspace: self.target.keyspace,
                at_ms: cx.now.wall_ms,
            }));
            return self.fail_faulting_call(Objection::LostPage.into(), cx);
        }
        let load = self.faults.working_set.load(
            pages,
            BATCH_PAGES_BYTES_MAX,
            &self.target,
            self.header.deadline,
            cx,
        );
        self.after_load(load, cx);
    }

    pub(super) fn after_load(&mut self, load: Load, cx: &mut Cx<'_>) {
        match load {
            Load::Pending => return,
            Load::Complete => {}
            Load::Missing(pages) => {
                self.faults = BatchFaults {
                    missing: pages,
                    needs_root: true,
                    is_isolating: self.faults.is_isolating,
                    ..BatchFaults::default()
                }
            }
            Load::TooLarge => return self.fail_faulting_call(too_many_pages(BATCH_PAGES_BYTES_MAX), cx),
            Load::Failed => return self.back_off(cx),
        }
        if let Stage::Loading(basis) = core::mem::replace(&mut self.stage, Stage::Idle) {
            self.propose_on(basis, cx);
        }
    }

    /// Fails the batch's only call, or else proposes its first call alone.
    fn fail_faulting_call(&mut self, failure: Failure, cx: &mut Cx<'_>) {
        if self.faults.is_isolating {
            self.queue.give_up_batched(|_| Some(Setback::Final(failure.clone())));
        } else {
            self.faults.is_isolating = true;
            self.queue.put_back(|_| true);
        }
        self.restart(cx);
    }
}
