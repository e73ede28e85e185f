//! The state machine of one page of a change feed.
//!
//! Every live replica lists its changed entries: one with states, the others with fingerprints. Lookups then
//! complete each replica's answers. A new replica makes the page *full*: all list every entry.
//!
//! Invariants: a page is merged from a quorum, read in one epoch and GC generation (I-295). It
//! resynchronizes its range unless a majority of the current replicas was read and is continuous (I-298).

use super::answers::{Continuity, PageAnswers};
use super::report::{FIRST_UNSETTLED, PageReport, ReportBasis};
use super::scope::FeedScope;
use crate::config::{RESTARTS_MAX, TRIES_MAX, retry_delay_us};
use crate::queries::scan::form::ScanForm;
use crate::quorum::failure::{ReplicaRefusal, classify_refusal, count_u32};
use crate::quorum::operation::{Cx, Input, OpMachine, Progress};
use crate::quorum::route::KeyspaceInfo;
use crate::quorum::timers::take_due;
use crate::quorum::view::{Attempt, RequestHeader, View};
use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::vec;
use alloc::vec::Vec;
use anser_model::key::KEY_BYTES_MAX;
use anser_model::ring::DcName;
use anser_model::{Key, KeyspaceName, NodeId};
use anser_proto::checkpoint::Checkpoint;
use anser_proto::client::Failure;
use anser_proto::feed::changes::{ChangeListing, ListChanges, LookUpChanges};
use anser_proto::feed::read::{FeedPageRequest, FeedRequest};
use anser_proto::objection::Objection;
use anser_proto::queries::range::{KeyBounds, LISTED_KEYS_MAX, PageOrder};
use anser_proto::queries::scan::{KeySelection, ListKeys, WantedStates};
use anser_proto::replicate::{KeyLocation, ReplicaReply, ReplicaRequest};
use anser_proto::{Body, Refusal, Tick};
use bytes::Bytes;

/// A page waits for replicas beyond its quorum for its timeout divided by this number.
const PATIENCE_PARTS: u64 = 3;
/// A replica that has refused this often delays no resynchronization, since attempt numbers are limited.
const REFUSALS_MAX: u8 = 32;

/// A page in flight.
#[derive(Debug)]
pub(crate) struct ChangePage {
    /// Its attempt number rises with every wave of requests, so a reply identifies its request.
    header: RequestHeader,
    keyspace: KeyspaceName,
    site: Option<DcName>,
    request: FeedPageRequest,
    checkpoints: BTreeMap<NodeId, Checkpoint>,
    form: ScanForm,
    place: KeyLocation,
    scope: FeedScope,
    /// Until this time, the page waits for the awaited replicas although it has a quorum.
    patient_until: Option<Tick>,
    /// Until this later time, it waits for any replica that can prevent a resynchronization.
    defers_resync_until: Option<Tick>,
    /// When the page starts, or starts again.
    starts_at: Option<Tick>,
    starts: u8,
    /// The usable replicas, best first.
    sources: Vec<ChangeSource>,
    answers: PageAnswers,
    /// The key whose lookup [confirms](Self::begin_confirmation) a replica. The answers are then final.
    probe: Option<Key>,
    /// Set once the answers are complete.
    report: Option<PageReport>,
}

#[derive(Debug)]
struct ChangeSource {
    node: NodeId,
    is_awaited: bool,
    /// `None` until the replica's listing has arrived.
    listed_as: Option<Continuity>,
    /// The [owner](ChangeListing::owner) in that listing.
    owner: u64,
    must_confirm: bool,
    exchange: Exchange,
    retries: u8,
}

impl ChangeSource {
    fn retry_later(&mut self, now: Tick) {
        self.exchange = Exchange::RetryAt(now.plus_us(retry_delay_us(self.retries)));
        self.retries = self.retries.saturating_add(1);
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Exchange {
    Idle,
    /// `keys` is the number of keys in a lookup, and 0 for a listing.
    Asked {
        attempt: Attempt,
        keys: usize,
    },
    RetryAt(Tick),
}

impl ChangePage {
    /// Validates a request. The page starts on [`Input::Timeout`].
    pub fn new(
        header: RequestHeader,
        keyspace_info: KeyspaceInfo,
        feed: &FeedRequest,
        request: &FeedPageRequest,
        cx: &Cx<'_>,
    ) -> Result<ChangePage, Failure> {
        if request.from.position > request.last {
            return Err(Objection::OutsideRing.into());
        }
        if request.from.key.len() > KEY_BYTES_MAX + 1 {
            return Err(Objection::BoundTooLong.into());
        }
        let view = &*cx.view;
        let now = cx.now.tick;
        let partition = request.partition;
        let checkpoints =
            feed.checkpoints.iter().filter(|(id, _)| id.serves(partition) && view.is_member(&id.node));
        let order = if keyspace_info.is_grouped { PageOrder::Ascending } else { PageOrder::Positions };
        let patience_us = header.deadline.since_us(now) / PATIENCE_PARTS;
        Ok(ChangePage {
            header,
            keyspace: feed.keyspace.clone(),
            site: feed.site.clone(),
            request: request.clone(),
            checkpoints: checkpoints.map(|(id, checkpoint)| (id.node, *checkpoint)).collect(),
            form: ScanForm { has_values: true, is_typed: request.is_typed, order, limit: usize::MAX },
            place: KeyLocation { keyspace: keyspace_info.id, partition, gc_generation: view.gc_generation() },
            scope: FeedScope::new(view, keyspace_info.id, partition, feed.site.as_ref())?,
            patient_until: Some(now.plus_us(patience_us)),
            defers_resync_until: Some(now.plus_us(2 * patience_us)),
            starts_at: Some(now),
            starts: 0,
            sources: Vec::new(),
            answers: PageAnswers::default(),
            probe: None,
            report: None,
        })
    }
}

impl OpMachine for ChangePage {
    fn wakes_at(&self) -> Tick {
        let retries = self.sources.iter().filter_map(|source| match source.exchange {
            Exchange::RetryAt(at) => Some(at),
            Exchange::Idle | Exchange::Asked { .. } => None,
        });
        let report = self.report.as_ref().and_then(PageReport::wakes_at);
        let timers = [self.starts_at, self.patient_until, self.defers_resync_until, report];
        retries.chain(timers.into_iter().flatten()).fold(self.header.deadline, Tick::min)
    }

    fn on(&mut self, input: Input<'_>, cx: &mut Cx<'_>) -> Progress {
        self.step(input, cx).unwrap_or_else(Progress::Failed)
    }
}

impl ChangePage {
    fn step(&mut self, input: Input<'_>, cx: &mut Cx<'_>) -> Result<Progress, Failure> {
        let now = cx.now.tick;
        match input {
            Input::Answer(from, attempt, body) => match &mut self.report {
                Some(report) => report.on_answer(from, attempt, body, cx)?,
                None => self.on_answer(from.node, attempt, body, cx),
            },
            Input::Timeout if now >= self.header.deadline => {
                let acked = count_u32(self.read_nodes().len());
                return Err(Failure::Unknown { acked, needed: count_u32(self.scope.quorum.total()) });
            }
            Input::Deaths => self.sources.retain(|source| !cx.view.is_dead(&source.node)),
            // The states that the local replica has returned may no longer exist anywhere.
            Input::Loss(lost) if lost.contains(&self.place.partition) => self.restart_at(now),
            Input::Ring if self.route(cx.view)?.epoch != self.scope.epoch => self.restart_at(now),
            Input::Timeout | Input::Loss(_) | Input::Ring => {}
        }
        take_due(&mut self.patient_until, now);
        take_due(&mut self.defers_resync_until, now);
        if take_due(&mut self.starts_at, now) {
            self.start(cx.view)?;
        }
        if self.starts_at.is_none() && self.report.is_none() {
            self.collect(cx)?;
        }
        Ok(self.report.as_mut().map_or(Progress::Wait, |report| report.advance(&self.scope, cx)))
    }

    fn route(&self, view: &View) -> Result<FeedScope, Failure> {
        FeedScope::new(view, self.place.keyspace, self.place.partition, self.site.as_ref())
    }

    fn restart_at(&mut self, at: Tick) {
        self.sources.clear();
        self.starts_at = Some(at);
    }

    /// Adopts the current ring record and GC generation, and discards all answers.
    fn start(&mut self, view: &View) -> Result<(), Failure> {
        if self.report.is_some() || self.starts > RESTARTS_MAX {
            return Err(Failure::NotReady);
        }
        self.starts += 1;
        self.probe = None;
        self.scope = self.route(view)?;
        self.header.epoch = self.scope.epoch;
        self.place.gc_generation = view.gc_generation();
        let FeedScope { current, joining, .. } = &self.scope;
        let source = |node: &NodeId| ChangeSource {
            node: *node,
            is_awaited: current.contains(node) && self.request.awaited.contains(node),
            listed_as: None,
            owner: 0,
            must_confirm: false,
            exchange: Exchange::Idle,
            retries: 0,
        };
        self.sources = current.iter().chain(joining).filter(|node| !view.is_dead(node)).map(source).collect();
        self.sources.sort_by_key(|ChangeSource { node, is_awaited, .. }| {
            let is_local = view.ring.as_ref().is_some_and(|ring| ring.is_local(node));
            (joining.contains(node), !*is_awaited, *node != view.config.me, !is_local)
        });
        let is_first_round = !self.scope.has_majority(|node| self.checkpoints.contains_key(node));
        self.answers = PageAnswers::new(is_first_round);
        Ok(())
    }

    fn on_answer(&mut self, node: NodeId, attempt: Attempt, body: Body, cx: &mut Cx<'_>) {
        let now = cx.now.tick;
        let Some(source) = self.sources.iter_mut().find(|source| source.node == node) else { return };
        let asked_keys = match source.exchange {
            Exchange::Asked { attempt: asked, keys } if asked == attempt => keys,
            _ => return,
        };
        source.exchange = Exchange::Idle;
        let listed_as = source.listed_as;
        let is_usable = match body {
            Body::Replicated(ReplicaReply::Changes(reply)) if source.must_confirm => {
                // The ID also changes when the shard drops a partition that has moved away. Leaving such a
                // replica out could cost the continuous majority, and so cause a resynchronization.
                if reply.owner != source.owner {
                    return self.restart_at(now);
                }
                source.must_confirm = false;
                true
            }
            Body::Replicated(ReplicaReply::Changes(reply)) => match listed_as {
                None => self.on_listing(node, *reply),
                Some(listed_as) => self.on_lookup(node, listed_as, asked_keys, *reply),
            },
            Body::Refused(Refusal::Busy | Refusal::FutureStep(_)) => {
                source.retry_later(now);
                true
            }
            Body::Refused(Refusal::NotSent | Refusal::NotServing | Refusal::Crashed)
                if source.retries < TRIES_MAX =>
            {
                // A rebuild can take long, so the page waits only if it needs this replica.
                source.is_awaited = false;
                source.retry_later(now);
                true
            }
            Body::Refused(refusal) => match classify_refusal(refusal) {
                // Gossip should soon deliver the newer ring record.
                ReplicaRefusal::RingVersion => {
                    return self.restart_at(now.plus_us(retry_delay_us(self.starts)));
                }
                // An earlier answer may have a value whose tombstone has since been erased.
                ReplicaRefusal::GcGeneration(generation) => {
                    cx.view.learn_gc_generation(generation);
                    return self.restart_at(now);
                }
                ReplicaRefusal::Later | ReplicaRefusal::Never => false,
            },
            _ => false,
        };
        if !is_usable {
            self.sources.retain(|source| source.node != node);
        }
    }

    fn continuity(&self, node: &NodeId, reply: &ChangeListing) -> Continuity {
        if self.scope.joining.contains(node) {
            Continuity::Joining
        } else if reply.is_continuous {
            Continuity::Continuous
        } else {
            Continuity::New
        }
    }

    /// Returns whether the replica remains usable.
    fn on_listing(&mut self, node: NodeId, listing: ChangeListing) -> bool {
        let continuity = self.continuity(&node, &listing);
        // A new replica has listed everything. The others must do so too, since it may lack keys.
        let becomes_full = continuity == Continuity::New && !self.answers.is_full;
        if becomes_full {
            self.answers = PageAnswers::new(true);
        }
        for source in &mut self.sources {
            if source.node == node {
                source.listed_as = Some(continuity);
                source.owner = listing.owner;
            } else if becomes_full {
                source.listed_as = None;
                source.exchange = Exchange::Idle;
            }
        }
        if self.only_confirms_epoch(&node) {
            return true;
        }
        self.answers.end_at(listing.next);
        self.answers.add(node, continuity, listing.entries).is_ok()
    }

    /// Returns whether the replica remains usable.
    fn on_lookup(
        &mut self,
        node: NodeId,
        listed_as: Continuity,
        asked_keys: usize,
        found: ChangeListing,
    ) -> bool {
        // The replica's listing and this reply would mean different things by "changed".
        if self.continuity(&node, &found) != listed_as {
            return false;
        }
        let Some(last) = found.entries.last() else { return false };
        // The states fill a page. Ending it here bounds its memory and its number of lookups.
        if found.entries.len() < asked_keys {
            self.answers.end_at(self.form.order.end_after(last.fingerprint.position, &last.key));
        }
        self.answers.add(node, listed_as, found.entries).is_ok()
    }

    /// Whether a replica's listing only proves that the move has not ended. A joining replica cannot tell
    /// which entries are changed, and would list them all.
    fn only_confirms_epoch(&self, node: &NodeId) -> bool {
        !self.answers.is_full && self.scope.joining.contains(node)
    }

    /// Begins the report if the answers suffice. Otherwise sends the requests that are missing.
    fn collect(&mut self, cx: &mut Cx<'_>) -> Result<(), Failure> {
        let is_usable = |node: &NodeId| self.sources.iter().any(|source| source.node == *node);
        if !self.scope.quorum.met_if(is_usable) {
            return Err(self.scope.shortfall(is_usable));
        }
        // Lookups wait for the listings, each of which can add keys and states, or shorten the page.
        let may_look_up = self.suffice(|node| self.listed_as(node).is_some());
        let mut read = if may_look_up { self.read_nodes() } else { Vec::new() };
        if self.suffice(|node| read.contains(node)) && !self.defers_resync(&read) {
            if !self.begin_confirmation(&read) {
                return self.begin_report(read, cx);
            }
            read.clear();
        }
        let attempt = self.header.attempt.next();
        let mut sources = core::mem::take(&mut self.sources);
        for (nth, source) in sources.iter_mut().enumerate() {
            if matches!(source.exchange, Exchange::RetryAt(at) if at <= cx.now.tick) {
                source.exchange = Exchange::Idle;
            }
            if source.exchange != Exchange::Idle {
                continue;
            }
            let (request, keys) = match source.listed_as {
                None => (self.listing(&source.node, nth == 0), 0),
                Some(_) if may_look_up && !read.contains(&source.node) => self.lookup(&source.node),
                Some(_) => continue,
            };
            if attempt >= FIRST_UNSETTLED {
                return Err(Failure::Overloaded);
            }
            self.header.attempt = attempt;
            source.exchange = Exchange::Asked { attempt, keys };
            cx.view.ask(source.node, self.header, request, cx.out);
        }
        self.sources = sources;
        Ok(())
    }

    /// Has the `read` replicas confirm that they have lost nothing since their listings. Returns false if
    /// they have done so, or if the page has no register.
    ///
    /// A replica could list a proposal, lose it, and be rebuilt from a peer just before that peer accepts and
    /// lists it. The answers would be equal, although no quorum ever held the proposal.
    fn begin_confirmation(&mut self, read: &[NodeId]) -> bool {
        if self.probe.is_some() {
            return false;
        }
        let Some(key) = self.answers.first_register() else { return false };
        self.probe = Some(key);
        self.sources.retain(|source| read.contains(&source.node));
        for source in &mut self.sources {
            source.must_confirm = true;
            source.exchange = Exchange::Idle;
        }
        true
    }

    /// Whether these replicas are a quorum, and include all for which the page still waits.
    fn suffice(&self, counts: impl Fn(&NodeId) -> bool) -> bool {
        let lacks_awaited = self.sources.iter().any(|source| source.is_awaited && !counts(&source.node));
        self.scope.quorum.met_if(counts) && !(lacks_awaited && self.patient_until.is_some())
    }

    /// Whether the `read` replicas lack a continuous majority that the others may still complete in time.
    fn defers_resync(&self, read: &[NodeId]) -> bool {
        let may_be_continuous = |node: &NodeId| {
            self.checkpoints.get(node).is_some_and(|it| !it.has_missed(self.place.partition))
                && self.sources.iter().any(|source| source.node == *node && source.retries < REFUSALS_MAX)
                && self.listed_as(node) != Some(Continuity::New)
        };
        self.defers_resync_until.is_some()
            && self.scope.has_majority(may_be_continuous)
            && !self.scope.has_majority(|node| read.contains(node) && may_be_continuous(node))
    }

    fn listed_as(&self, node: &NodeId) -> Option<Continuity> {
        self.sources.iter().find(|source| source.node == *node)?.listed_as
    }

    /// The replicas whose state of every key in the page is known.
    fn read_nodes(&self) -> Vec<NodeId> {
        let listed = self.sources.iter().filter(|source| source.listed_as.is_some() && !source.must_confirm);
        listed.map(|source| source.node).filter(|node| self.answers.is_complete(node)).collect()
    }

    fn listing(&self, node: &NodeId, has_states: bool) -> ReplicaRequest {
        let is_minimal = self.only_confirms_epoch(node);
        let from = &self.request.from;
        let keys = KeySelection {
            keyspace: self.place.keyspace,
            partition: self.place.partition,
            first: from.position,
            last: if is_minimal { from.position } else { self.request.last },
            prefix: Bytes::new(),
            has_values: true,
            defers_large: false,
        };
        let bounds = (self.form.order == PageOrder::Ascending).then(|| KeyBounds {
            from: from.key.clone(),
            to: None,
            is_reverse: false,
            listed_max: if is_minimal { 1 } else { LISTED_KEYS_MAX },
            is_foreground: false,
        });
        let states = if has_states { WantedStates::Except(Vec::new()) } else { WantedStates::None };
        ReplicaRequest::ListChanges(Box::new(ListChanges {
            list: ListKeys { keys, gc_generation: self.place.gc_generation, states },
            bounds,
            checkpoint: self.checkpoints.get(node).copied(),
            is_full: self.answers.is_full,
            pin: None,
        }))
    }

    /// A replica's next lookup, and its number of keys.
    fn lookup(&self, node: &NodeId) -> (ReplicaRequest, usize) {
        let KeyLocation { keyspace, partition, gc_generation } = self.place;
        let (keys, states) = match &self.probe {
            Some(key) => (vec![key.clone()], WantedStates::None),
            None => self.answers.lookup(node),
        };
        let count = keys.len();
        let checkpoint = self.checkpoints.get(node).copied();
        let lookup =
            LookUpChanges { partition, keyspace, gc_generation, keys, states, checkpoint, pin: None };
        (ReplicaRequest::LookUpChanges(Box::new(lookup)), count)
    }

    fn begin_report(&mut self, read: Vec<NodeId>, cx: &mut Cx<'_>) -> Result<(), Failure> {
        let is_continuous =
            |node: &NodeId| read.contains(node) && self.listed_as(node) == Some(Continuity::Continuous);
        // A continuous minority may have missed a delete whose other traces are gone.
        let is_resync = !self.scope.has_majority(is_continuous);
        assert!(self.answers.is_full || !is_resync, "a resynchronized range is listed in full");
        let basis = ReportBasis {
            header: self.header,
            keyspace: self.keyspace.clone(),
            place: self.place,
            form: self.form,
            read,
            is_resync,
        };
        self.sources.clear();
        self.report = Some(PageReport::new(basis, core::mem::take(&mut self.answers), &self.scope, cx)?);
        Ok(())
    }
}
