//! Loads the pages at which a read or a batch has faulted, and keeps them until it ends.
//!
//! Invariant: every load and every wave adds pages, and their size is bounded. A request therefore faults
//! finitely often.

use super::wave::{Wave, WaveRequest};
use crate::consensus::answer::Answer;
use crate::consensus::target::Target;
use crate::quorum::operation::Cx;
use crate::quorum::timers::OpNumber;
use crate::quorum::view::{Attempt, View};
use alloc::boxed::Box;
use alloc::vec::Vec;
use anser_model::types::pages::{PageId, PageMap, PageRef, Pages, one_step};
use anser_proto::Tick;
use anser_proto::client::Failure;
use anser_proto::objection::Objection;

/// Most bytes of pages that are loaded for one read.
pub(in crate::consensus) const READ_PAGES_BYTES_MAX: usize = 96 << 20;
/// The same for a batch of writes. One step of a transaction may need all pages that its gateway has loaded.
pub(in crate::consensus) const BATCH_PAGES_BYTES_MAX: usize = 256 << 20;

/// The state of a load.
#[derive(Debug)]
pub(in crate::consensus) enum Load {
    Pending,
    Complete,
    /// A quorum lacks these pages. The root is outdated, or data was lost.
    Missing(Vec<PageId>),
    /// The pages would exceed the limit.
    TooLarge,
    /// All requests of a wave failed.
    Failed,
}

#[derive(Debug, Default)]
pub(in crate::consensus) struct WorkingSet {
    pinned: PageMap,
    bytes: usize,
    unsent: Vec<PageRef>,
    wave: Option<Box<Wave>>,
}

impl WorkingSet {
    /// The pages that commands can read.
    pub fn pages(&self, target: &Target, view: &View) -> Pages {
        let cached = view.page_cache.pages(target.keyspace, &target.key);
        Pages { cached, pinned: self.pinned.clone() }
    }

    /// The operation number of the awaited answers.
    pub fn awaited(&self) -> Option<OpNumber> {
        self.wave.as_ref().map(|wave| wave.op)
    }

    pub fn load(
        &mut self,
        pages: Vec<PageRef>,
        bytes_max: usize,
        target: &Target,
        deadline: Tick,
        cx: &mut Cx<'_>,
    ) -> Load {
        self.bytes += pages.iter().map(|page| page.bytes as usize).sum::<usize>();
        if self.bytes > bytes_max {
            return Load::TooLarge;
        }
        self.unsent = pages;
        self.send(target, deadline, cx)
    }

    pub fn on_answer(&mut self, attempt: Attempt, answer: Answer, target: &Target, cx: &mut Cx<'_>) -> Load {
        if let Some(wave) = &mut self.wave {
            wave.on_answer(attempt, answer, target, cx);
        }
        let Some(mut wave) = self.wave.take_if(|wave| wave.is_complete()) else { return Load::Pending };
        let results = wave.finish();
        if !results.missing.is_empty() {
            return Load::Missing(results.missing);
        }
        if results.loaded.is_empty() {
            return Load::Failed;
        }
        results.loaded.into_iter().for_each(|page| self.pinned.insert(page));
        // A busy replica may refuse a part of every wave. A new start would drop the other pages, and the
        // load would never end.
        for request in results.failed {
            let WaveRequest::Load(page) = request else { unreachable!("these waves only load") };
            self.unsent.push(page);
        }
        self.send(target, wave.deadline, cx)
    }

    fn send(&mut self, target: &Target, deadline: Tick, cx: &mut Cx<'_>) -> Load {
        let count = one_step(self.unsent.iter().copied()).len();
        if count == 0 {
            return Load::Complete;
        }
        let requests = self.unsent.drain(..count).map(WaveRequest::Load).collect();
        self.wave = Some(Box::new(Wave::send(requests, target, deadline, cx)));
        Load::Pending
    }
}

/// The failure of a request that alone exceeds the limit.
pub(in crate::consensus) fn too_many_pages(bytes_max: usize) -> Failure {
    Objection::TooManyPages { mib: bytes_max as u64 >> 20 }.into()
}
