//! Reads pages of a large collection from the pins of a cut.
//!
//! A page's reference has its hash, so one pin's copy suffices. The pins are asked in turn for the pages that
//! are still missing. Invariant (I-71): every page of a root that a quorum of pins returns is on some pin of
//! each quorum. Only a whole quorum that lacks a page therefore proves its loss.

use super::{Request, outcome};
use crate::page_cache::verified;
use crate::queries::scan::LATE_PARTS;
use crate::quorum::failure::count_u32;
use crate::quorum::operation::{Cx, Input, OpMachine, Progress};
use crate::quorum::read::selection::candidates;
use crate::quorum::route::Plan;
use crate::quorum::timers::{OpNumber, take_due};
use crate::quorum::view::{Attempt, View};
use alloc::vec;
use alloc::vec::Vec;
use anser_model::types::pages::{PageKeys, PageRef};
use anser_model::{KeyState, NodeId};
use anser_proto::client::Failure;
use anser_proto::objection::Objection;
use anser_proto::queries::pin::{PinAction, PinReply};
use anser_proto::queries::snapshot::{Pin, ReadPages, SnapshotReply};
use anser_proto::replicate::ReplicaReply;
use anser_proto::{Body, Tick};
use bytes::Bytes;

#[derive(Debug, PartialEq, Eq)]
enum Status {
    Unasked,
    /// The pin was asked for the pages with these indices.
    Asked(Vec<usize>),
    Answered,
    /// The pin has ended.
    Gone,
    /// The node is down, or has refused.
    Unusable,
}

#[derive(Debug)]
struct PinnedReplica {
    pin: Pin,
    status: Status,
}

#[derive(Debug)]
pub(crate) struct PinnedPageRead {
    header: Request,
    request: ReadPages,
    /// The content of each requested page, once a pin has sent it.
    found: Vec<Option<Bytes>>,
    /// The pins on live nodes, best first.
    sources: Vec<PinnedReplica>,
    late_after_us: u64,
    /// The node that was asked last, and the time at which the next one is asked too.
    latest: Option<NodeId>,
    late_at: Option<Tick>,
}

impl PinnedPageRead {
    /// `plan` must be that of the request's quorum.
    pub fn start(
        op: OpNumber,
        answer_by: Tick,
        request: ReadPages,
        plan: &Plan,
        cx: &mut Cx<'_>,
    ) -> (PinnedPageRead, Progress) {
        let pins = request.quorum.pins();
        let source = |node: NodeId| {
            Some(PinnedReplica { pin: *pins.iter().find(|pin| pin.node == node)?, status: Status::Unasked })
        };
        let mut read = PinnedPageRead {
            header: Request { op, attempt: Attempt::default(), deadline: answer_by },
            found: vec![None; request.pages.len()],
            request,
            sources: candidates(cx.view, plan).into_iter().filter_map(source).collect(),
            late_after_us: answer_by.since_us(cx.now.tick) / LATE_PARTS,
            latest: None,
            late_at: None,
        };
        let progress = read.advance(cx);
        (read, progress)
    }
}

impl OpMachine for PinnedPageRead {
    fn wakes_at(&self) -> Tick {
        self.late_at.map_or(self.header.deadline, |late_at| late_at.min(self.header.deadline))
    }

    fn on(&mut self, input: Input<'_>, cx: &mut Cx<'_>) -> Progress {
        match input {
            Input::Answer(from, _, body) => self.on_answer(from.node, body),
            Input::Timeout if cx.now.tick >= self.header.deadline => {
                let needed = count_u32(self.request.quorum.needed());
                return Progress::Failed(Failure::Unknown { acked: self.answered(), needed });
            }
            Input::Timeout => _ = take_due(&mut self.late_at, cx.now.tick),
            Input::Deaths => self.on_deaths(cx.view),
            Input::Ring | Input::Loss(_) => {}
        }
        self.advance(cx)
    }
}

impl PinnedPageRead {
    fn on_answer(&mut self, from: NodeId, body: Body) {
        let Some(source) = self.sources.iter_mut().find(|source| source.pin.node == from) else { return };
        let Status::Asked(asked) = &source.status else { return };
        source.status = match body {
            Body::Replicated(ReplicaReply::Pin(PinReply::States(states))) if states.len() == asked.len() => {
                for (index, state) in asked.iter().zip(states) {
                    if let (Some(found @ None), Some(wanted)) =
                        (self.found.get_mut(*index), self.request.pages.get(*index))
                    {
                        *found = state.and_then(|state| content(*wanted, &state));
                    }
                }
                Status::Answered
            }
            Body::Replicated(ReplicaReply::Pin(PinReply::Gone)) => Status::Gone,
            _ => Status::Unusable,
        };
    }

    fn on_deaths(&mut self, view: &View) {
        for source in self.sources.iter_mut().filter(|source| view.is_dead(&source.pin.node)) {
            if matches!(source.status, Status::Unasked | Status::Asked(_)) {
                source.status = Status::Unusable;
            }
        }
    }

    fn advance(&mut self, cx: &mut Cx<'_>) -> Progress {
        if self.found.iter().all(Option::is_some) {
            let pages = core::mem::take(&mut self.found).into_iter().flatten().collect();
            return Progress::Done(outcome(SnapshotReply::Pages(pages)));
        }
        let is_asked = |source: &PinnedReplica| matches!(source.status, Status::Asked(_));
        let is_latest = |source: &PinnedReplica| Some(source.pin.node) == self.latest;
        if self.late_at.is_some() && self.sources.iter().any(|source| is_latest(source) && is_asked(source)) {
            return Progress::Wait;
        }
        self.ask_next(cx);
        if self.sources.iter().any(is_asked) { Progress::Wait } else { self.give_up(cx.view) }
    }

    fn ask_next(&mut self, cx: &mut Cx<'_>) {
        let Some(source) = self.sources.iter_mut().find(|source| source.status == Status::Unasked) else {
            return;
        };
        let page_keys = PageKeys::new(&self.request.key, self.request.partition);
        let pages = self.request.pages.iter().zip(&self.found).enumerate();
        let missing = pages.filter(|(_, (_, found))| found.is_none());
        let (indices, keys) = missing.map(|(index, (page, _))| (index, page_keys.key(page.id))).unzip();
        let action =
            PinAction::ReadPages { token: source.pin.token, keyspace: self.request.keyspace_id, keys };
        self.header.send(source.pin.node, self.request.partition, action, cx);
        source.status = Status::Asked(indices);
        self.latest = Some(source.pin.node);
        self.late_at = Some(cx.now.tick.plus_us(self.late_after_us));
    }

    /// Ends a read for which every pin was asked in vain.
    fn give_up(&self, view: &View) -> Progress {
        let quorum = &self.request.quorum;
        let has = |pin: &Pin, status: Status| {
            self.sources.iter().any(|source| source.pin.node == pin.node && source.status == status)
        };
        if quorum.is_met_if(|pin| has(pin, Status::Answered)) {
            return Progress::Failed(Objection::LostPage.into());
        }
        if !quorum.is_met_if(|pin| !has(pin, Status::Gone) && !view.is_removed(&pin.node)) {
            return Progress::Done(outcome(SnapshotReply::Lost));
        }
        Progress::Failed(Failure::Unavailable { needed: count_u32(quorum.needed()), alive: self.answered() })
    }

    fn answered(&self) -> u32 {
        count_u32(self.sources.iter().filter(|source| source.status == Status::Answered).count())
    }
}

/// The encoded page in a pinned state, if it is the wanted one.
fn content(wanted: PageRef, state: &Bytes) -> Option<Bytes> {
    let state = KeyState::decode_shared(state).ok()?;
    Some(verified(wanted, state.register()?.entry()?)?.encoded().clone())
}
