//! Concurrent requests that load, write or delete the pages of one collection.
//!
//! A page is loaded from the local replica if that has it, and otherwise through consensus. Invariant (I-71):
//! only the second kind of read reports a page as missing. Deliberately absent: retries and timers.

use crate::consensus::answer::Answer;
use crate::consensus::request::read;
use crate::consensus::target::Target;
use crate::page_cache::verified;
use crate::quorum::operation::Cx;
use crate::quorum::timers::OpNumber;
use crate::quorum::view::{Attempt, RequestHeader};
use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::vec;
use alloc::vec::Vec;
use anser_machine::{Count, PageCount, RegisterCount};
use anser_model::state::register::Request;
use anser_model::types::operation::{Command, PageCommand, Reply};
use anser_model::types::pages::{Page, PageId, PageKeys, PageRef, STEP_PAGES_MAX};
use anser_model::{Hlc, Key, KeyState};
use anser_proto::client::{ClientReply, Outcome};
use anser_proto::consensus::register::ExecuteRequest;
use anser_proto::replicate::{ReadMode, ReplicaRequest};
use anser_proto::{Body, Tick};

/// Added to the attempt number of a load that the local replica could not serve.
const THROUGH_CONSENSUS: u8 = STEP_PAGES_MAX as u8;
const _: () = assert!(2 * STEP_PAGES_MAX <= Attempt::ARMING.0 as usize);

/// One request of a wave.
#[derive(Clone, Debug)]
pub(in crate::consensus) enum WaveRequest {
    Load(PageRef),
    Write {
        page: Page,
        pending_at: Hlc,
    },
    Delete(PageId),
    /// A command for the collection's own register.
    Root(PageCommand),
}

/// The results of a wave.
#[derive(Debug, Default)]
pub(in crate::consensus) struct WaveResults {
    pub loaded: Vec<Page>,
    /// The pages that a quorum lacks.
    pub missing: Vec<PageId>,
    /// The requests that were not acknowledged, and may be repeated.
    pub failed: Vec<WaveRequest>,
    /// The number of requests that were sent.
    pub sent: usize,
    /// Whether a page was refused, because it may have been deleted.
    pub is_aborted: bool,
}

#[derive(Debug)]
pub(in crate::consensus) struct Wave {
    /// Each wave has its own number, so that late replies are ignored.
    pub op: OpNumber,
    pub deadline: Tick,
    keys: PageKeys,
    awaited: BTreeMap<Attempt, WaveRequest>,
    results: WaveResults,
}

impl Wave {
    /// Sends at least one request, and at most [`STEP_PAGES_MAX`].
    pub fn send(requests: Vec<WaveRequest>, target: &Target, deadline: Tick, cx: &mut Cx<'_>) -> Wave {
        assert!((1..=STEP_PAGES_MAX).contains(&requests.len()), "a wave has the size of a step");
        let keys = PageKeys::new(&target.key, target.plan.partition);
        let results = WaveResults { sent: requests.len(), ..WaveResults::default() };
        let awaited = (0..THROUGH_CONSENSUS).map(Attempt).zip(requests).collect();
        let wave = Wave { op: cx.view.next_number(), deadline, keys, awaited, results };
        for (&attempt, request) in &wave.awaited {
            let (key, command) = match request {
                WaveRequest::Load(page) => {
                    wave.read_locally(attempt, page.id, target, cx);
                    continue;
                }
                WaveRequest::Write { page, pending_at } => {
                    let write =
                        PageCommand::Write { content: page.encoded().clone(), pending_at: *pending_at };
                    (keys.key(page.reference().id), write)
                }
                WaveRequest::Delete(page) => (keys.key(*page), PageCommand::Delete),
                WaveRequest::Root(command) => (target.key.clone(), command.clone()),
            };
            wave.execute(attempt, key, command.into(), target, cx);
        }
        wave
    }

    pub fn is_complete(&self) -> bool {
        self.awaited.is_empty()
    }

    /// Ends the wave. Unanswered requests count as failed.
    pub fn finish(&mut self) -> WaveResults {
        self.results.failed.extend(core::mem::take(&mut self.awaited).into_values());
        core::mem::take(&mut self.results)
    }

    pub fn on_answer(&mut self, attempt: Attempt, answer: Answer, target: &Target, cx: &mut Cx<'_>) {
        let Some(request) = self.awaited.remove(&attempt) else { return };
        if let WaveRequest::Load(wanted) = request
            && attempt.0 < THROUGH_CONSENSUS
        {
            return self.on_local(attempt, wanted, answer, target, cx);
        }
        let Answer::Forwarded(ClientReply { outcome: Outcome::Executed(executed), .. }) = answer else {
            return self.results.failed.push(request);
        };
        match (request, executed.replies.as_slice()) {
            (WaveRequest::Load(wanted), [Reply::Value(None)]) => self.results.missing.push(wanted.id),
            (WaveRequest::Load(wanted), [Reply::Value(Some(entry))]) => match verified(wanted, entry) {
                Some(page) => self.on_loaded(page, target, cx),
                None => self.results.failed.push(WaveRequest::Load(wanted)),
            },
            (WaveRequest::Write { page, .. }, [Reply::Done]) => {
                count(PageCount::Written, cx);
                cx.view.page_cache.insert(target.keyspace, &target.key, page);
            }
            (WaveRequest::Write { .. }, [Reply::Aborted]) => self.results.is_aborted = true,
            (WaveRequest::Delete(page), [Reply::Done]) => {
                count(PageCount::Deleted, cx);
                cx.view.page_cache.remove(target.keyspace, &target.key, page);
            }
            (WaveRequest::Root(_), [Reply::Done]) => {}
            (request, _) => self.results.failed.push(request),
        }
    }

    fn on_local(
        &mut self,
        attempt: Attempt,
        wanted: PageRef,
        answer: Answer,
        target: &Target,
        cx: &mut Cx<'_>,
    ) {
        let state =
            if let Answer::State(state) = answer { KeyState::decode_shared(&state).ok() } else { None };
        if let Some(page) = state.and_then(|state| verified(wanted, state.register()?.entry()?)) {
            return self.on_loaded(page, target, cx);
        }
        let attempt = Attempt(attempt.0 + THROUGH_CONSENSUS);
        self.execute(attempt, self.keys.key(wanted.id), Command::Get, target, cx);
        self.awaited.insert(attempt, WaveRequest::Load(wanted));
    }

    fn on_loaded(&mut self, page: Page, target: &Target, cx: &mut Cx<'_>) {
        count(PageCount::Loaded, cx);
        cx.view.page_cache.insert(target.keyspace, &target.key, page.clone());
        self.results.loaded.push(page);
    }

    fn read_locally(&self, attempt: Attempt, page: PageId, target: &Target, cx: &mut Cx<'_>) {
        let header = RequestHeader { op: self.op, attempt, epoch: target.epoch, deadline: self.deadline };
        let place = target.place(cx.view.gc_generation());
        let request = ReplicaRequest::ReadState { place, key: self.keys.key(page), want: ReadMode::Full };
        cx.view.ask(cx.view.config.me, header, request, cx.out);
    }

    /// Passes a command to this node's coordinators, which route it like a client's.
    fn execute(&self, attempt: Attempt, key: Key, command: Command, target: &Target, cx: &mut Cx<'_>) {
        let Some(keyspace) = target.keyspace_name(cx.view) else { return };
        let request = Request { commands: vec![command], ..read() };
        let request = ExecuteRequest { keyspace, key, request, read_level: None, write_level: None };
        let header =
            RequestHeader { op: self.op, attempt, epoch: cx.view.ring_version(), deadline: self.deadline };
        cx.view.forward(cx.view.config.me, header, Body::ForwardExecute(Box::new(request)), cx.out);
    }
}

pub(in crate::consensus) fn count(count: PageCount, cx: &mut Cx<'_>) {
    cx.out.count(Count::Register(RegisterCount::Page(count)));
}
