//! The reads with which a gateway guesses a key's content and loads its pages: each asks the nearest replica,
//! and then the next ones, until it has an answer.
//!
//! Invariant (I-71): a page is reported as missing only if a majority lacks it. Deliberately absent: a quorum
//! for a guess, since a transaction compares it under its lock, and any wait for an intent, which could
//! deadlock.

use super::pages::wave::count;
use super::request::Validated;
use super::target::Target;
use crate::config::HEDGE_US_MIN;
use crate::page_cache::verified;
use crate::quorum::operation::{Cx, Input, OpMachine, Progress};
use crate::quorum::read::selection::candidates;
use crate::quorum::timers::OpNumber;
use crate::quorum::view::{Attempt, RequestHeader};
use crate::types::commands::{Receipt, executed};
use alloc::boxed::Box;
use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec;
use alloc::vec::Vec;
use anser_machine::PageCount;
use anser_model::state::register::Register;
use anser_model::types::operation::{Command, PieceCommand, Reply};
use anser_model::types::pages::{PageKeys, PageMap, PageRef, one_step};
use anser_model::{KeyState, NodeId};
use anser_proto::client::{Failure, Outcome};
use anser_proto::objection::Objection;
use anser_proto::replicate::{ReadMode, ReplicaReply, ReplicaRequest};
use anser_proto::{Body, Refusal, Tick};

/// A register that has not arrived yet.
#[derive(Debug)]
struct Wanted {
    /// `None` for the key itself.
    page: Option<PageRef>,
    /// The replicas that have answered without the page.
    lacking: Vec<NodeId>,
}

#[derive(Debug)]
pub(crate) struct Peek {
    op: OpNumber,
    answer_by: Tick,
    target: Target,
    wanted: BTreeMap<Attempt, Wanted>,
    pages: PageMap,
    /// The live replicas that have not been asked, nearest first.
    unasked: VecDeque<NodeId>,
    /// The number of unanswered requests.
    awaited: usize,
    /// When the next replica is asked, although requests are unanswered.
    hedge_at: Tick,
}

impl Peek {
    /// Begins a request whose only command [is a peek](Command::is_peek).
    pub fn start(
        op: OpNumber,
        answer_by: Tick,
        Validated { target, request, .. }: Validated,
        cx: &mut Cx<'_>,
    ) -> (Peek, Progress) {
        let mut peek = Peek {
            op,
            answer_by,
            wanted: BTreeMap::new(),
            pages: PageMap::default(),
            unasked: candidates(cx.view, &target.plan).into_iter().collect(),
            target,
            awaited: 0,
            hedge_at: answer_by,
        };
        let wanted = match request.commands.as_slice() {
            [Command::Piece(PieceCommand::Peek)] => vec![None],
            [Command::Piece(PieceCommand::Load(pages))] if one_step(pages.iter().copied()) == *pages => {
                peek.take_cached(pages, cx)
            }
            _ => return (peek, Progress::Failed(Objection::InvalidStep.into())),
        };
        let wanted = wanted.into_iter().map(|page| Wanted { page, lacking: Vec::new() });
        peek.wanted = (0..).map(Attempt).zip(wanted).collect();
        let progress = peek.advance(cx);
        (peek, progress)
    }

    /// Returns the pages that are not cached.
    fn take_cached(&mut self, pages: &[PageRef], cx: &Cx<'_>) -> Vec<Option<PageRef>> {
        let cached = cx.view.page_cache.pages(self.target.keyspace, &self.target.key);
        let mut uncached = Vec::new();
        for reference in pages {
            match cached.get(&reference.id) {
                Some(page) => self.pages.insert(page.clone()),
                None => uncached.push(Some(*reference)),
            }
        }
        uncached
    }

    fn on_state(&mut self, node: NodeId, attempt: Attempt, register: &Register, cx: &mut Cx<'_>) -> Progress {
        let Some(wanted) = self.wanted.get_mut(&attempt) else { return self.advance(cx) };
        let Some(reference) = wanted.page else {
            let mut image = register.guess();
            image.pages = cx.view.page_cache.pages(self.target.keyspace, &self.target.key);
            return self.done(Reply::Image(Box::new(image)));
        };
        match register.entry().and_then(|entry| verified(reference, entry)) {
            Some(page) => {
                count(PageCount::Loaded, cx);
                cx.view.page_cache.insert(self.target.keyspace, &self.target.key, page.clone());
                self.pages.insert(page);
                self.wanted.remove(&attempt);
            }
            None => {
                wanted.lacking.push(node);
                if self.target.is_majority(|node| wanted.lacking.contains(node)) {
                    return self.done(Reply::Nil);
                }
            }
        }
        self.advance(cx)
    }

    /// Ends the operation, or asks the next replica if the others have answered or are late.
    fn advance(&mut self, cx: &mut Cx<'_>) -> Progress {
        let now = cx.now.tick;
        if self.wanted.is_empty() {
            return self.done(Reply::Pages(self.pages.clone()));
        }
        if now >= self.answer_by {
            return Progress::Failed(Failure::Unknown { acked: 0, needed: 1 });
        }
        if self.awaited > 0 && now < self.hedge_at {
            return Progress::Wait;
        }
        self.hedge_at = self.answer_by;
        match self.unasked.pop_front() {
            Some(node) => self.ask(node, cx),
            None if self.awaited == 0 => return Progress::Failed(Failure::NotReady),
            None => {}
        }
        Progress::Wait
    }

    fn ask(&mut self, node: NodeId, cx: &mut Cx<'_>) {
        let Target { key, plan, epoch, .. } = &self.target;
        let page_key = |page: PageRef| PageKeys::new(key, plan.partition).key(page.id);
        for (&attempt, wanted) in &self.wanted {
            let request = ReplicaRequest::ReadState {
                place: self.target.place(cx.view.gc_generation()),
                key: wanted.page.map_or_else(|| key.clone(), page_key),
                want: ReadMode::Full,
            };
            let header = RequestHeader { op: self.op, attempt, epoch: *epoch, deadline: self.answer_by };
            cx.view.ask(node, header, request, cx.out);
        }
        self.awaited += self.wanted.len();
        self.hedge_at = cx.now.tick.plus_us(cx.view.latency.p95_us(&node).max(HEDGE_US_MIN));
    }

    fn done(&self, reply: Reply) -> Progress {
        let ring_version = self.target.plan.ring_version;
        let receipt = Receipt { replicas: 1, durable: 0, fallbacks: 0, ring_version };
        executed(vec![reply], receipt)
            .map_or_else(Progress::Failed, |it| Progress::Done(Outcome::Executed(it)))
    }
}

impl OpMachine for Peek {
    fn wakes_at(&self) -> Tick {
        self.hedge_at.min(self.answer_by)
    }

    fn on(&mut self, input: Input<'_>, cx: &mut Cx<'_>) -> Progress {
        let Input::Answer(from, attempt, body) = input else { return self.advance(cx) };
        self.awaited = self.awaited.saturating_sub(1);
        match body {
            Body::Replicated(ReplicaReply::State { state, .. }) => match KeyState::decode_shared(&state) {
                Ok(state) => self.on_state(from.node, attempt, &state.into_register(), cx),
                Err(_) => self.advance(cx),
            },
            Body::Refused(Refusal::StaleGcGeneration(gc_generation)) => {
                cx.view.learn_gc_generation(gc_generation);
                self.advance(cx)
            }
            _ => self.advance(cx),
        }
    }
}
