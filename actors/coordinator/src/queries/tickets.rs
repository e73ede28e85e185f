//! The tickets of watches: arms the replicas, and parks each wait until its ticket fires.
//!
//! A ticket that has fired is forgotten, since an unknown ticket counts as fired. The ticket of a range also
//! brings the changes from the replicas' journals. Its client holds the positions, so nothing is lost with
//! it.
//!
//! Invariant (I-81): a ticket arms every live replica that a read could ask. A quorum is not enough: its only
//! replica with a write may report it before a read can see it. Invariant (I-82): tickets are bounded in
//! number, size and age.
//!
//! Deliberately absent: load shedding, which would take the duration of a wait for overload.

use crate::quorum::failure::unmeetable;
use crate::quorum::operation::Cx;
use crate::quorum::requester::Requester;
use crate::quorum::route::{KeyspaceInfo, Plan};
use crate::quorum::timers::{OpNumber, OpTimers};
use crate::quorum::view::{Attempt, RequestHeader, View, answer_by};
use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use anser_machine::{Count, TicketEnd};
use anser_model::{Key, Level, NodeId, RingVersion};
use anser_proto::client::{Failure, Outcome};
use anser_proto::objection::Objection;
use anser_proto::queries::watch::{
    Arm, ChangesReply, Follow, FollowRequest, Following, JournalExcerpt, JournalPosition, POLL_INTERVAL_MS,
    SELECTION_BYTES_MAX, TICKET_LIFE_MS, TICKETS_MAX, Ticket, WaitRequest, WatchSelection,
};
use anser_proto::replicate::{ReplicaReply, ReplicaRequest};
use anser_proto::{Body, Refusal, Tick};

/// How long a new ticket awaits the replicas' acknowledgements, beyond a round trip.
const ARMING_MS: u64 = 100;
/// How long it awaits them for a [patient](Following::is_patient) client.
const PATIENT_ARMING_MS: u64 = 800;
/// The longest round trip that it allows for.
const ROUND_TRIP_US_MAX: u64 = 400_000;
/// A ticket's life is shortened by up to this time, so that watches which started together drift apart.
const JITTER_MS_MAX: u64 = 400;
/// Tickets expire at multiples of this time, so that the messages of idle watches share packets.
const EXPIRY_GRID_US: u64 = 50_000;
/// The limit on the excerpts of new tickets, which the coordinators share. A further one counts as no answer.
const EXCERPT_BYTES_MAX: usize = 32 << 20;

/// A ticket that has not fired, or whose client has not received it yet.
#[derive(Debug)]
struct Armed {
    request: WaitRequest,
    epoch: RingVersion,
    replicas: Vec<NodeId>,
    expires_at: Tick,
    /// The time under which the ticket is registered in [`OpTimers`].
    wakes_at: Tick,
    stage: Stage,
    /// Whether a notice has arrived while the ticket collected excerpts.
    has_notice: bool,
}

#[derive(Debug)]
enum Stage {
    /// The client awaits the ticket, and the ticket awaits these replicas.
    Arming { client: Requester, awaited: Vec<NodeId>, excerpts: Option<Excerpts> },
    /// The client is reading.
    Issued,
    /// The client waits for the ticket to fire.
    Parked { client: Requester, following: Option<Following> },
}

/// The tickets of one coordinator.
#[derive(Debug, Default)]
pub(crate) struct Tickets {
    armed: BTreeMap<OpNumber, Box<Armed>>,
    timers: OpTimers,
    selection_bytes: usize,
    excerpt_bytes: usize,
}

impl Tickets {
    pub fn len(&self) -> usize {
        self.armed.len()
    }

    pub fn next_timeout(&self) -> Option<Tick> {
        self.timers.next()
    }

    /// Like [`Tickets::on_wait`]. The new ticket names the changes if it is for a range.
    pub fn on_follow(&mut self, client: Requester, request: FollowRequest, cx: &mut Cx<'_>) {
        let FollowRequest { wait, following } = request;
        let can_follow = matches!(wait.selection, WatchSelection::Range(_));
        self.on_wait(client, wait, can_follow.then_some(following), cx);
    }

    /// Parks a wait whose ticket has not fired. Otherwise arms a new ticket.
    pub fn on_wait(
        &mut self,
        client: Requester,
        request: WaitRequest,
        mut following: Option<Following>,
        cx: &mut Cx<'_>,
    ) {
        let own = request.ticket.filter(|ticket| *ticket == ticket_of(cx.view, ticket.number));
        let known = own.and_then(|ticket| Some((ticket.number, self.armed.get_mut(&ticket.number)?)));
        let Some((number, armed)) = known.filter(|(_, armed)| armed.accepts(&request)) else {
            return self.arm(client, request, following, cx);
        };
        if let Some(Following { positions, .. }) = &mut following {
            // Only a faulty client sends more, and they must not stay in memory.
            positions.truncate(armed.replicas.len());
            positions.shrink_to_fit();
        }
        let now = cx.now.tick;
        let value_lasts_ms =
            request.expires_at_ms.map_or(TICKET_LIFE_MS, |at_ms| at_ms.saturating_sub(cx.now.wall_ms));
        armed.stage = Stage::Parked { client, following };
        armed.expires_at =
            armed.expires_at.min(now.plus_ms(value_lasts_ms)).min(answer_by(now, client.deadline));
        armed.wake_at_expiry(number, &mut self.timers);
    }

    fn arm(
        &mut self,
        client: Requester,
        request: WaitRequest,
        following: Option<Following>,
        cx: &mut Cx<'_>,
    ) {
        let (keyspace_info, plan) = match route(cx.view, &request) {
            Ok(route) => route,
            Err(failure) => return client.reply(Outcome::Failed(failure), cx.view, cx.out),
        };
        let replicas = readable_replicas(cx.view, &plan);
        // Their journals would show no change, although the client's other nodes may read some.
        if following.is_some() && !plan.need.as_ref().is_ok_and(|need| need.met_by(&replicas)) {
            return client.reply(Outcome::Failed(cx.view.unavailable(&plan)), cx.view, cx.out);
        }
        let pool = cx.view.config.pool;
        let selection_bytes = self.selection_bytes + request.selection.payload_bytes();
        if self.armed.len() >= pool.share(TICKETS_MAX) || selection_bytes > pool.share(SELECTION_BYTES_MAX) {
            cx.out.count(Count::Ticket(TicketEnd::Refused));
            return client.reply(Outcome::Ticket(None), cx.view, cx.out);
        }
        let now = cx.now.tick;
        let number = cx.view.next_number();
        let epoch = keyspace_info.epoch(&plan);
        let life_ms = TICKET_LIFE_MS - cx.view.random.below(JITTER_MS_MAX);
        let expires_at = Tick(now.plus_ms(life_ms).0 / EXPIRY_GRID_US * EXPIRY_GRID_US);
        let header = RequestHeader { op: number, attempt: Attempt::ARMING, epoch, deadline: expires_at };
        for node in &replicas {
            let arm = Arm {
                keyspace: keyspace_info.id,
                partition: plan.partition,
                selection: request.selection.clone(),
            };
            cx.view.ask(*node, header, arming_request(node, arm, following.as_ref()), cx.out);
        }
        let round_trip_us = replicas.iter().map(|node| cx.view.latency.p95_us(node)).max().unwrap_or(0);
        let armed_by = match following {
            Some(Following { is_patient: true, .. }) => now.plus_ms(PATIENT_ARMING_MS),
            _ => now.plus_ms(ARMING_MS).plus_us(round_trip_us.min(ROUND_TRIP_US_MAX)),
        };
        let wakes_at = armed_by.min(answer_by(now, client.deadline));
        let excerpts = following.map(|_| Excerpts::new(&replicas));
        let stage = Stage::Arming { client, awaited: replicas.clone(), excerpts };
        self.selection_bytes = selection_bytes;
        self.timers.add(wakes_at, number);
        let armed = Armed { request, epoch, replicas, expires_at, wakes_at, stage, has_notice: false };
        self.armed.insert(number, Box::new(armed));
    }

    /// Handles a replica's acknowledgement, refusal or notice.
    pub fn on_answer(&mut self, from: NodeId, number: OpNumber, body: &Body, cx: &mut Cx<'_>) {
        let Some(armed) = self.armed.get_mut(&number) else { return };
        if matches!(body, Body::Replicated(ReplicaReply::Changed)) {
            // Otherwise the notices of a busy range would always overtake the excerpt of a distant replica.
            if matches!(armed.stage, Stage::Arming { excerpts: Some(_), .. }) {
                armed.has_notice = true;
                return;
            }
            return self.fire(number, TicketEnd::Changed, cx);
        }
        let is_late = !matches!(armed.stage, Stage::Arming { .. });
        let may_miss_change = match body {
            Body::Refused(refusal) => matches!(refusal, Refusal::Busy | Refusal::FutureStep(_)),
            // The client may have read before this replica was armed.
            _ => is_late,
        };
        if may_miss_change {
            armed.expires_at = armed.expires_at.min(cx.now.tick.plus_ms(POLL_INTERVAL_MS));
        }
        if let Stage::Arming { awaited, excerpts, .. } = &mut armed.stage {
            if let Some(excerpts) = excerpts
                && awaited.contains(&from)
            {
                let has_room = self.excerpt_bytes < cx.view.config.pool.share(EXCERPT_BYTES_MAX);
                match body {
                    Body::Replicated(ReplicaReply::Journal(excerpt)) if has_room => {
                        self.excerpt_bytes += excerpt.payload_bytes();
                        excerpts.add(from, excerpt);
                    }
                    Body::Refused(Refusal::NotServing | Refusal::DiskFailed) => excerpts.omit(from),
                    _ => {}
                }
            }
            awaited.retain(|node| *node != from);
            if !awaited.is_empty() {
                return;
            }
        }
        self.end_arming(number, cx);
    }

    pub fn on_timeout(&mut self, cx: &mut Cx<'_>) {
        while let Some(number) = self.timers.pop_due(cx.now.tick) {
            match self.armed.get(&number) {
                Some(armed) if cx.now.tick < armed.expires_at => self.end_arming(number, cx),
                Some(_) | None => self.fire(number, TicketEnd::Expired, cx),
            }
        }
    }

    /// Issues a ticket, unless its client has it, and lets it wait for its expiry.
    fn end_arming(&mut self, number: OpNumber, cx: &mut Cx<'_>) {
        let Some(armed) = self.armed.get_mut(&number) else { return };
        if armed.has_notice {
            return self.fire(number, TicketEnd::Changed, cx);
        }
        self.excerpt_bytes -= armed.issue(number, cx);
        armed.wake_at_expiry(number, &mut self.timers);
    }

    /// Fires the tickets whose epoch has changed, or one of whose replicas has died or returned.
    pub fn on_cluster_change(&mut self, cx: &mut Cx<'_>) {
        let mut is_outdated = |armed: &Armed| {
            let Ok((keyspace_info, plan)) = route(cx.view, &armed.request) else { return true };
            let live = readable_replicas(cx.view, &plan);
            let has_same_replicas =
                live.len() == armed.replicas.len() && live.iter().all(|node| armed.replicas.contains(node));
            keyspace_info.epoch(&plan) != armed.epoch || !has_same_replicas
        };
        let outdated: Vec<OpNumber> =
            self.armed.iter().filter(|(_, armed)| is_outdated(armed)).map(|(number, _)| *number).collect();
        for number in outdated {
            self.fire(number, TicketEnd::Rerouted, cx);
        }
    }

    fn fire(&mut self, number: OpNumber, cause: TicketEnd, cx: &mut Cx<'_>) {
        let Some(mut armed) = self.armed.remove(&number) else { return };
        self.timers.remove(armed.wakes_at, number);
        self.selection_bytes -= armed.request.selection.payload_bytes();
        cx.out.count(Count::Ticket(cause));
        match armed.stage {
            // Not armed again, or a hot key would keep its client from ever reading.
            Stage::Arming { .. } => self.excerpt_bytes -= armed.issue(number, cx),
            Stage::Issued => {}
            Stage::Parked { client, following } => self.arm(client, armed.request, following, cx),
        }
    }
}

impl Armed {
    /// Whether a wait may park on this ticket. Grants were checked only for the keyspace that it names.
    fn accepts(&self, wait: &WaitRequest) -> bool {
        matches!(self.stage, Stage::Issued)
            && wait.keyspace == self.request.keyspace
            && wait.selection == self.request.selection
            && wait.level == self.request.level
    }

    /// Sends the ticket to its client, unless that has it. Returns the size of the excerpts that it has sent.
    fn issue(&mut self, number: OpNumber, cx: &mut Cx<'_>) -> usize {
        let Stage::Arming { client, excerpts, .. } = &mut self.stage else { return 0 };
        let ticket = ticket_of(cx.view, number);
        let excerpt_bytes = excerpts.as_ref().map_or(0, |excerpts| excerpts.bytes);
        let outcome = match excerpts.take() {
            Some(excerpts) => Outcome::Changes(Box::new(excerpts.into_reply(ticket, cx.now.wall_ms))),
            None => Outcome::Ticket(Some(ticket)),
        };
        client.reply(outcome, cx.view, cx.out);
        self.stage = Stage::Issued;
        excerpt_bytes
    }

    fn wake_at_expiry(&mut self, number: OpNumber, timers: &mut OpTimers) {
        timers.remove(self.wakes_at, number);
        self.wakes_at = self.expires_at;
        timers.add(self.wakes_at, number);
    }
}

fn arming_request(node: &NodeId, arm: Arm, following: Option<&Following>) -> ReplicaRequest {
    let Some(following) = following else { return ReplicaRequest::Arm(Box::new(arm)) };
    let since = following.positions.iter().find(|(known, _)| known == node).map(|(_, position)| *position);
    ReplicaRequest::Follow(Box::new(Follow { arm, since }))
}

fn ticket_of(view: &View, number: OpNumber) -> Ticket {
    Ticket { node: view.config.me, generation: view.config.generation, number }
}

/// Validates a wait, and returns the route of its reads.
fn route(view: &mut View, request: &WaitRequest) -> Result<(KeyspaceInfo, Plan), Failure> {
    let keyspace_info = view.keyspace(&request.keyspace)?;
    if let WatchSelection::Range(range) = &request.selection {
        range.check().map_err(|_| Objection::BoundTooLong)?;
        if !keyspace_info.is_grouped {
            return Err(Failure::NotGrouped);
        }
    }
    let ring = view.ring.as_mut().ok_or(Failure::NotReady)?;
    let plan =
        ring.plan(&keyspace_info, request.selection.routing_key(), keyspace_info.read_level(request.level));
    match &plan.need {
        Ok(_) => Ok((keyspace_info, plan)),
        Err(why) => Err(unmeetable(*why)),
    }
}

/// The live replicas that count towards the plan's level, in both replica sets during a move.
fn readable_replicas(view: &View, plan: &Plan) -> Vec<NodeId> {
    let is_local_level = matches!(plan.level, Level::LocalOne | Level::LocalQuorum);
    let stays_local =
        is_local_level && plan.replicas.iter().any(|replica| replica.local && !replica.is_incoming);
    let readable = plan.replicas.iter().filter(|replica| replica.local || !stays_local);
    readable.map(|replica| replica.node).filter(|node| !view.is_dead(node)).collect()
}

/// The replicas' excerpts from their journals, which a new ticket of a range collects for its client.
///
/// Invariant (I-83): the client gets a replica's new position only with all keys that precede it, or with the
/// news that they are unknown.
#[derive(Debug)]
struct Excerpts {
    replicas: Vec<(NodeId, Option<JournalPosition>)>,
    /// `None` once a replica could not name its changes.
    keys: Option<BTreeSet<Key>>,
    /// The size of the answers.
    bytes: usize,
}

impl Excerpts {
    fn new(replicas: &[NodeId]) -> Excerpts {
        let replicas = replicas.iter().map(|node| (*node, None)).collect();
        Excerpts { replicas, keys: Some(BTreeSet::new()), bytes: 0 }
    }

    fn add(&mut self, from: NodeId, excerpt: &JournalExcerpt) {
        let Some((_, position)) = self.replicas.iter_mut().find(|(node, _)| *node == from) else { return };
        *position = Some(excerpt.position);
        self.bytes += excerpt.payload_bytes();
        match (&mut self.keys, &excerpt.keys) {
            (Some(keys), Some(changed)) => keys.extend(changed.iter().cloned()),
            _ => self.keys = None,
        }
    }

    /// Omits a replica that serves no reads either.
    fn omit(&mut self, from: NodeId) {
        self.replicas.retain(|(node, _)| *node != from);
    }

    fn into_reply(self, ticket: Ticket, now_ms: u64) -> ChangesReply {
        let keys = self.keys.map(|keys| keys.into_iter().collect());
        ChangesReply { ticket, now_ms, replicas: self.replicas, keys }
    }
}
