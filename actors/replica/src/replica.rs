//! The machine: one shard's copies, from events to effects. It hands each event to the part that it is about, and to each part what
//! that needs of the others.
//!
//! A disk that failed stops the whole shard, and so does a record of its log that can't be read, or its own Life met elsewhere.
//! Deliberately absent: any quorum.

mod arrive;
mod catch_up;
mod damage;
mod exchange;
mod forget;
mod graves;
mod hints;
mod keys;
mod slow_pages;
mod stages;
mod unlisted;

use crate::config::ReplicaConfig;
use crate::ids::Tickets;
use crate::recovery::suspects::Doubts;
use crate::request::fetches::Fetches;
use crate::request::hints::Hinted;
use crate::request::operation::{Asker, Request};
use crate::request::scans::Pages;
use crate::shard::assignment::Holdings;
use crate::shard::reports::Reports;
use crate::shard::{Phase, Shard};
use crate::tombstone_gc::run::Forgetting;
use crate::transfer::arrivals::Arrivals;
use crate::transfer::merkle_diff::CatchingUp;
use crate::transfer::rebuild::Rebuild;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use anser_machine::{DiskRequest, Event, Fact, Feedback, Group, Lsn, Machine, Now, Outbox, SlotName};
use anser_model::merkle::{Tree, TreeId};
use anser_model::{GcGeneration, InstanceId, KeyspaceId, PartitionId, RingVersion};
use anser_proto::sync::{SyncReply, SyncRequest};
use anser_proto::{Body, Envelope, Refusal, Tick, Version};
use anser_storage::StoreKey;
use bytes::Bytes;

/// One shard's copies: those of all partitions p with `p % shards == shard`.
pub struct Replica {
    config: ReplicaConfig,
    /// What the ring gives the shard; none before there is one.
    holdings: Option<Holdings>,
    pub(crate) shard: Shard,
    fetches: Fetches,
    pub(crate) pages: Pages,
    rebuild: Rebuild,
    catching_up: CatchingUp,
    arrivals: Arrivals,
    forgetting: Forgetting,
    /// Who waits until what is fenced off is durable, and the round that they asked for.
    fencing: Vec<(Asker, GcGeneration)>,
    /// Until when a slow page keeps tombstone GC from starting a run.
    gc_paused_until: Tick,
    hinted: Hinted,
    doubts: Doubts,
    /// Groups whose tables were given up, and what of them others may not have.
    given_up: BTreeMap<Group, BTreeSet<TreeId>>,
    tickets: Tickets,
    reports: Reports,
    /// Whether the folder is known to be no old copy of itself.
    is_sound: bool,
    /// What all members speak.
    cluster_speaks: Version,
}

impl Replica {
    /// A shard's copies, before anything was read back.
    pub fn new(config: ReplicaConfig) -> Replica {
        Replica {
            holdings: None,
            shard: Shard::new(&config),
            fetches: Fetches::default(),
            pages: Pages::default(),
            rebuild: Rebuild::default(),
            catching_up: CatchingUp::default(),
            arrivals: Arrivals::default(),
            forgetting: Forgetting::default(),
            fencing: Vec::new(),
            gc_paused_until: Tick(0),
            hinted: Hinted::default(),
            doubts: Doubts::default(),
            given_up: BTreeMap::new(),
            tickets: Tickets::new(config.generation),
            reports: Reports::new(config.shard),
            is_sound: false,
            cluster_speaks: Version::ONE,
            config,
        }
    }

    /// How many requests wait for a sync or a block.
    pub fn waiting(&self) -> usize {
        self.shard.tail.budget.count()
    }

    /// Bytes in memtables.
    pub fn memtable_bytes(&self) -> usize {
        self.shard.engine.memtable_bytes()
    }

    /// The hash tree of a copy of a partition's keyspace; none if it never had a key.
    pub fn leaves(&self, partition: PartitionId, keyspace: KeyspaceId) -> Option<&Tree> {
        self.shard.engine.leaves(partition, keyspace)
    }

    /// How many hash trees it holds for other nodes.
    pub fn held_for_others(&self) -> usize {
        self.hinted.len()
    }

    /// Under which Life it mints now.
    pub fn instance_id(&self) -> InstanceId {
        self.shard.actor().instance
    }

    /// A key's state and its log position, if it is in memory: what is left of it when tables are lost.
    pub fn remembered(&self, key: &StoreKey) -> Option<(Bytes, Lsn)> {
        self.shard.engine.remembered(key)
    }

    /// The step of this copy; 0 before there is a ring.
    fn step(&self) -> RingVersion {
        self.holdings.as_ref().map_or(RingVersion(0), Holdings::step)
    }

    fn on_request(&mut self, now: Now, envelope: Envelope, out: &mut Outbox) {
        let Envelope { from, to, op, step, deadline, body } = envelope;
        let asker = |partition| Asker { from, to, op, step, deadline, partition };
        if let Body::Refused(Refusal::StaleGcGeneration(gc_generation)) = body {
            self.follow_round(&from.node, gc_generation, out);
        }
        let request = match body {
            Body::Replicate(request) => request,
            Body::Sync(SyncRequest::CatchUp { tree, with }) => {
                return self.catch_up(now, asker(tree.partition), tree, with, out);
            }
            Body::Sync(SyncRequest::DropHinted { trees }) => {
                let partition = PartitionId(u16::try_from(to.slot).unwrap_or(0));
                return self.drop_hinted(asker(partition), trees, out);
            }
            Body::Sync(request) => {
                let partition = PartitionId(u16::try_from(to.slot).unwrap_or(0));
                if self.postpones_gc(now, &request) {
                    return asker(partition).refuse(Refusal::Busy, self.step(), out);
                }
                return self.on_forgetting(now, asker(partition), request, out);
            }
            Body::Synced(SyncReply::PageInTransit) => {
                return self.on_page_in_transit(now, &Envelope { from, to, op, step, deadline, body }, out);
            }
            body if Forgetting::is_one(op.seq) => {
                let answer = Envelope { from, to, op, step, deadline, body };
                return self.on_forgetting_answer(now, answer, out);
            }
            body if Arrivals::is_one(op.seq) => {
                return self.on_arrival_answer(now, &Envelope { from, to, op, step, deadline, body }, out);
            }
            // Copies ask only each other, to be refilled or to catch up.
            body if CatchingUp::is_one(op.seq) => {
                let answer = Envelope { from, to, op, step, deadline, body };
                return self.on_catch_up_answer(now, answer, out);
            }
            body => {
                let answer = Envelope { from, to, op, step, deadline, body };
                return self.on_rebuild_answer(now, answer, out);
            }
        };
        let request = Request::new(asker(request.partition()), request);
        self.follow_round(&from.node, request.gc_generation(), out);
        match request {
            Request::Page(request) => self.on_read_page(now, request, out),
            Request::Nodes { asker, tree, gc_generation, level, nodes } => {
                self.read_nodes(&asker, tree, gc_generation, (level, &nodes), out);
            }
            Request::Key(operation) => {
                if let Some(operation) = self.admitted(now, operation, out) {
                    self.begin(now, operation, out);
                }
            }
        }
    }

    fn on_feedback(&mut self, now: Now, feedback: Feedback, out: &mut Outbox) {
        match feedback {
            Feedback::Durable { through } => self.on_durable(now, through, out),
            Feedback::Fetched { ticket, blocks } => self.on_fetched(now, ticket, blocks, out),
            Feedback::FetchFailed { ticket } => self.on_fetch_failed(now, ticket, true, out),
            Feedback::BlockUnreadable { ticket } => self.on_fetch_failed(now, ticket, false, out),
            Feedback::RecoveredTables { tables, damaged } => {
                self.on_recovered_tables(tables, damaged, out);
            }
            Feedback::RecoveredLog { records, next } => self.on_recovered_log(now, &records, next, out),
            Feedback::TableGone { ticket } => self.on_fetched(now, ticket, Vec::new(), out),
            Feedback::Flushed { tables, through } => self.on_flushed(tables, through, out),
            Feedback::TablesReplaced { removed, added } => self.on_replaced(&removed, added, out),
            Feedback::ReadOnly => self.on_read_only(out),
            Feedback::DiskFailed => self.stop(Refusal::DiskFailed, out),
            Feedback::Loaded { slot: SlotName::Copies, bytes } => self.on_copies_loaded(bytes.as_ref(), out),
            Feedback::Saved { slot: SlotName::Copies } => self.on_copies_saved(now, out),
            Feedback::GroupDamaged { group } => {
                if self.shard.has_tables() {
                    self.on_damaged_group(group, out);
                }
            }
            Feedback::GroupUnreadable { group } => self.on_unreadable_group(now, group, None, out),
            Feedback::Wiped { group } => self.on_wiped(group, out),
            Feedback::TreesDropped { trees } => self.on_trees_dropped(&trees, out),
            // This machine has no other slots, and asks for no merges.
            Feedback::Saved { slot: SlotName::Ring | SlotName::Incarnation | SlotName::Peers }
            | Feedback::Loaded { slot: SlotName::Ring | SlotName::Incarnation | SlotName::Peers, .. }
            | Feedback::LeftTo(_)
            | Feedback::Merged { .. } => {}
        }
    }
}

impl Machine for Replica {
    fn handle(&mut self, now: Now, event: Event, out: &mut Outbox) {
        match event {
            Event::Message(envelope) => self.on_request(now, envelope, out),
            Event::Own(feedback) => self.on_feedback(now, feedback, out),
            Event::Fact(Fact::RingAdopted(record)) => self.on_ring(now, record, out),
            Event::Fact(Fact::RoomChanged(room)) => {
                if !self.shard.tail.is_over() {
                    self.shard.room.change(now, room.level);
                }
            }
            Event::Fact(Fact::DirectoryJudged(trust)) => self.on_directory_judged(now, trust, out),
            Event::Fact(Fact::ClusterSpeaks(version)) => {
                self.cluster_speaks = version;
                if version >= Version::TWO {
                    self.shard.engine.tell_dead();
                }
                self.drop_unlisted(out);
            }
            Event::Fact(Fact::LossAccepted(accepted)) => {
                self.rebuild.accept(now.tick, &accepted.whole);
                self.accept_gone(&accepted.gone);
                self.go_on_rebuilding(now, out);
            }
            // A copy that is refilled asks the others whether they seem up or not.
            Event::Fact(Fact::PeersChanged(peers)) => self.bury(now, &peers, out),
            Event::Fact(
                Fact::PeerSeen { .. }
                | Fact::ClocksCompared(_)
                | Fact::PeerSpeaks { .. }
                | Fact::ShardChanged { .. }
                | Fact::CopiesChanged { .. }
                | Fact::LogGrown { .. }
                | Fact::TablesChanged { .. }
                | Fact::RootsChanged { .. }
                | Fact::HintsChanged { .. }
                | Fact::ForgettingWaits(_),
            ) => {}
        }
    }

    fn prefetch(&self, messages: &[Envelope]) {
        self.prefetch_keys(messages);
    }

    fn next_timeout(&self) -> Option<(Tick, &'static str)> {
        match self.shard.phase {
            Phase::New => Some((Tick(0), "recover")),
            Phase::Serving => {
                let rebuild = self.rebuild.wakes_at().filter(|_| self.can_rebuild()).map(|at| (at, "refill"));
                let catch_up = self.catching_up.wakes_at().map(|at| (at, "late"));
                let roots = self.roots_due().map(|at| (at, "roots"));
                let room = self.shard.room.flushes_at().map(|at| (at, "room"));
                let graves = self.looks_at().map(|at| (at, "graves"));
                let late = self.forgetting.wakes_at().map(|at| (at, "forget"));
                let hints = self.hints_due().map(|at| (at, "hints"));
                let arrivals = self.arrivals.wakes_at().map(|at| (at, "arrive"));
                let of_copies = rebuild.into_iter().chain(catch_up).chain(roots).chain(hints).chain(arrivals);
                of_copies.chain(room).chain(graves).chain(late).min()
            }
            Phase::ReadingCopies
            | Phase::ReadingTables
            | Phase::ReadingLog
            | Phase::ReadBack
            | Phase::Stopped(_) => None,
        }
    }

    fn handle_timeout(&mut self, now: Now, out: &mut Outbox) {
        if self.shard.phase == Phase::New {
            self.shard.phase = Phase::ReadingCopies;
            self.publish_serving(out);
            out.disk(DiskRequest::Load { slot: SlotName::Copies });
        }
        self.go_on_rebuilding(now, out);
        self.end_late_catch_ups(now, out);
        self.go_on_arriving(now, out);
        self.tell_roots_if_due(now, out);
        self.tell_hints_if_due(now, out);
        self.look_for_graves(now, out);
        self.leave_out_late(now, out);
        self.shard.flush_for_room(now, out);
    }
}
