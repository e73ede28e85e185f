//! What one shard keeps, and what operations on a key do to it: the state before is in hand, and whoever asks was admitted.
//!
//! Keeps "durable before said": an acknowledgement, and what a read shows, leaves by the log's [`Tail`] only, once the log is
//! synced through it. In keyspaces of durability `interval` alone both leave from memory, and acknowledgements are then called
//! [`ReplicaReply::Held`]. Deliberately absent: who may ask what, finding a key's state, and what is done about damage.

pub(crate) mod acks;
pub(crate) mod assignment;
pub(crate) mod disk_space;
pub(crate) mod fence;
pub(crate) mod log_tail;
pub(crate) mod pending;
pub(crate) mod reports;
pub(crate) mod status;
pub(crate) mod tombstones;

use crate::config::{Limits, ReplicaConfig};
use crate::request::merge::{Stored, Unreadable, merge, only_deletes};
use crate::request::mint::{Minting, Rules, mint};
use crate::request::operation::Asker;
use crate::shard::disk_space::Room;
use crate::shard::fence::Fence;
use crate::shard::log_tail::Tail;
use crate::shard::pending::Budget;
use crate::shard::status::Copies;
use crate::shard::tombstones::{Graves, is_dead};
use alloc::sync::Arc;
use anser_machine::{Count, DiskRequest, Frozen, Group, Lsn, Now, Outbox, Voided};
use anser_model::merkle::Fingerprint;
use anser_model::state::Write;
use anser_model::{Body, DotAuthor, KeyState, PartitionId, RingVersion};
use anser_proto::Refusal;
use anser_proto::replicate::{ReplicaReply, Want};
use anser_storage::{Engine, StoreKey, fingerprint_of, group_of, record};
use bytes::Bytes;

/// How far the shard is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    /// Nothing was asked for yet.
    New,
    /// Which copies may be trusted is being read back.
    ReadingCopies,
    /// The tables are being read back.
    ReadingTables,
    /// The log is being read back.
    ReadingLog,
    /// All is read back; whether the folder is an old copy of itself is not known yet.
    ReadBack,
    /// The copies answer, given a ring.
    Serving,
    /// They don't any more, for this reason, until the machine is rebuilt.
    Stopped(Refusal),
}

/// A key's state at this copy.
#[derive(Clone, Debug)]
pub(crate) struct Loaded {
    /// Encoded; none for a key never seen.
    pub state: Option<Bytes>,
    /// The log position that made it so; none if it is durable without (in a table, or never seen).
    pub lsn: Option<Lsn>,
    /// What it counts as in its hash tree, if that is known.
    pub counts: Option<Fingerprint>,
}

impl Loaded {
    /// What is known of it once another state takes its place.
    fn voided(&self, key: &StoreKey) -> Voided {
        Voided::of(self.state.as_deref().unwrap_or_default(), self.counts(key))
    }

    /// What it counts as in its hash tree.
    fn counts(&self, key: &StoreKey) -> Fingerprint {
        match (self.counts, &self.state) {
            (Some(counts), _) => counts,
            (None, None) => Fingerprint::NONE,
            // Whoever puts another in its place has read it, so it can be.
            (None, Some(state)) => fingerprint_of(key.as_bytes(), state).unwrap_or_default(),
        }
    }

    fn decoded(&self) -> Result<KeyState, Broken> {
        let Some(bytes) = &self.state else { return Ok(KeyState::default()) };
        KeyState::decode_shared(bytes).map_err(|_| Broken::State)
    }
}

/// Why nothing can be done with what is kept. Nobody was answered: the copy deals with it first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Broken {
    /// The key's stored state can't be read.
    State,
    /// The copy's Life runs elsewhere too.
    InstanceId,
}

/// An admitted operation: whom it is for, and how it is answered.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Terms<'a> {
    /// Whom to answer.
    pub asker: &'a Asker,
    /// What is fenced off in the key's partition.
    pub fence: Fence,
    /// Whether it is answered before the sync. Coordinators alone are, since a copy that is refilled says so for good: what
    /// fills it is durable first, where it comes from and here.
    ///
    /// Its append goes to the same log and the same next sync as any other, so a crash takes back milliseconds. Holding it back for
    /// an interval would save a sixth of a put's CPU at most, for a second kind of append and a hundred times as much to lose.
    pub from_memory: bool,
}

/// See the module.
pub(crate) struct Shard {
    pub phase: Phase,
    pub engine: Engine,
    pub tail: Tail,
    pub room: Room,
    pub copies: Copies,
    /// Keys that may be forgotten one day.
    pub graves: Graves,
    /// Who mints here.
    actor: DotAuthor,
    /// The last counter of its Life. One for all keys of the shard: a context claims dots of its own key only.
    counter: u64,
    limits: Limits,
    /// The state of a key never seen, encoded.
    empty: Bytes,
}

impl Shard {
    /// Before anything was read back.
    pub fn new(config: &ReplicaConfig) -> Shard {
        let limits = config.limits;
        Shard {
            phase: Phase::New,
            engine: Engine::new(limits.engine),
            tail: Tail::new(Budget::new(limits.pending_max, limits.pending_bytes_max)),
            room: Room::ENOUGH,
            copies: Copies::default(),
            graves: Graves::default(),
            actor: DotAuthor { node: config.member.node, instance: config.instance_id },
            counter: 0,
            limits,
            empty: KeyState::default().encode(),
        }
    }

    /// Who mints here now.
    pub fn actor(&self) -> DotAuthor {
        self.actor
    }

    /// Whether its tables were read back, and it has not stopped.
    pub fn has_tables(&self) -> bool {
        matches!(self.phase, Phase::ReadingLog | Phase::ReadBack | Phase::Serving)
    }

    /// Whether it has stopped.
    pub fn has_stopped(&self) -> bool {
        matches!(self.phase, Phase::Stopped(_))
    }

    /// Mints a write, or finds it minted. Says so at once, and acknowledges it.
    pub fn mint(
        &mut self,
        now: Now,
        terms: Terms<'_>,
        write: &Write,
        key: &StoreKey,
        loaded: &mut Loaded,
        out: &mut Outbox,
    ) -> Result<(), Broken> {
        let Terms { asker, fence, .. } = terms;
        if let Err(refusal) = self.takes(|| write.body == Body::Tombstone) {
            asker.refuse(refusal, asker.step, out);
            return Ok(());
        }
        let mut state = loaded.decoded()?;
        let rules = Rules {
            actor: self.actor,
            counter: self.counter,
            floor: fence.floor,
            wall_ms: now.wall_ms,
            max_drift_ms: self.limits.max_drift_ms,
        };
        match mint(&mut state, write, &rules) {
            Minting::New => {
                self.counter += 1;
                self.append(key, &state, &state.encode(), loaded, out);
            }
            Minting::Known => out.count(Count::RetryKnown),
            Minting::Refused(refusal) => {
                asker.refuse(refusal, asker.step, out);
                return Ok(());
            }
            Minting::Clone => return Err(Broken::InstanceId),
        }
        let state = loaded.state.clone().unwrap_or_else(|| self.empty.clone());
        asker.reply(ReplicaReply::Minted { state, gc_generation: fence.gc_generation }, out);
        self.acknowledge(terms, loaded.lsn, out);
        Ok(())
    }

    /// Merges a state that another copy sent, and acknowledges all that it says.
    pub fn store(
        &mut self,
        terms: Terms<'_>,
        sent: Bytes,
        key: &StoreKey,
        loaded: &mut Loaded,
        out: &mut Outbox,
    ) -> Result<(), Broken> {
        let asker = terms.asker;
        if let Err(refusal) = self.takes(|| only_deletes(&sent)) {
            asker.refuse(refusal, asker.step, out);
            return Ok(());
        }
        let (stored, clashes) = match merge(loaded.state.as_ref(), sent, self.actor, self.counter) {
            Ok(merged) => merged,
            Err(Unreadable::Sent(_)) => {
                asker.refuse(Refusal::NotAllowed, asker.step, out);
                return Ok(());
            }
            Err(Unreadable::Present(_)) => return Err(Broken::State),
        };
        for _ in 0..clashes {
            out.count(Count::BodyClash);
        }
        match stored {
            Stored::Changed(state, encoded) => self.append(key, &state, &encoded, loaded, out),
            Stored::Unchanged => {}
            Stored::Clone => return Err(Broken::InstanceId),
        }
        self.acknowledge(terms, loaded.lsn, out);
        Ok(())
    }

    /// Shows a key's state as it is now, once that is durable here; what is written meanwhile is the next reader's.
    pub fn read(
        &mut self,
        terms: Terms<'_>,
        want: Want,
        loaded: &Loaded,
        out: &mut Outbox,
    ) -> Result<(), Broken> {
        let gc_generation = terms.fence.gc_generation;
        let reply = match want {
            Want::Full => {
                let state = loaded.state.clone().unwrap_or_else(|| self.empty.clone());
                ReplicaReply::State { state, gc_generation }
            }
            Want::Digest => ReplicaReply::Digest { digest: loaded.decoded()?.digest(), gc_generation },
        };
        if terms.from_memory {
            terms.asker.reply(reply, out);
        } else {
            self.tail.show(terms.asker, reply, loaded.lsn, out);
        }
        Ok(())
    }

    /// Forgets a key of which all replicas hold this state, and nobody will show or send anything older: an empty state takes its place. What
    /// came since stays, with all that is known of the key.
    pub fn forget(
        &mut self,
        now: Now,
        terms: Terms<'_>,
        dead: &Bytes,
        key: &StoreKey,
        loaded: &mut Loaded,
        out: &mut Outbox,
    ) -> Result<(), Broken> {
        let asker = terms.asker;
        let ended_ms = now.wall_ms.saturating_sub(self.limits.max_drift_ms);
        let Ok(dead) = KeyState::decode(dead) else {
            asker.refuse(Refusal::NotAllowed, asker.step, out);
            return Ok(());
        };
        let state = loaded.decoded()?;
        let is_known = state.live().iter().all(|(rid, _)| dead.live().iter().any(|(other, _)| other == rid));
        if state != KeyState::default() && is_known {
            if !is_dead(&state, ended_ms) {
                // By this node's clock it is still shown.
                asker.refuse(Refusal::BadClock, asker.step, out);
                return Ok(());
            }
            let empty = self.empty.clone();
            self.append(key, &KeyState::default(), &empty, loaded, out);
        }
        self.acknowledge(terms, loaded.lsn, out);
        Ok(())
    }

    /// Whether there is room for one more write, on the disk and in memory.
    fn takes(&self, only_deletes: impl FnOnce() -> bool) -> Result<(), Refusal> {
        if !self.room.takes(only_deletes) {
            return Err(Refusal::DiskFull);
        }
        let full = self.engine.is_full() || (self.copies.is_wiping() && self.engine.is_due());
        let takes = !full && self.tail.budget.has_room(0) && self.tail.unsynced() < self.limits.pending_max;
        if takes { Ok(()) } else { Err(Refusal::Busy) }
    }

    /// Appends a key's new state, also given as it is encoded, to the log and puts it into the memtable, in the place of the
    /// one before.
    fn append(
        &mut self,
        key: &StoreKey,
        state: &KeyState,
        encoded: &[u8],
        loaded: &mut Loaded,
        out: &mut Outbox,
    ) {
        let has_value = |(_, version): &(_, anser_model::Version)| version.body != Body::Tombstone;
        self.graves.note(key, state.dead_from_ms(), state.live().iter().any(has_value));
        let replaces = loaded.voided(key);
        let counts = Fingerprint::of(key.as_bytes(), state);
        let record::Encoded { bytes, state } = record::encode(key, encoded, replaces);
        let lsn = self.tail.append(bytes, out);
        self.engine.insert(key, state.clone(), counts, lsn, replaces);
        self.flush_if_due(out);
        *loaded = Loaded { state: Some(state), lsn: Some(lsn), counts: Some(counts) };
    }

    /// Acknowledges what the log has at `lsn`.
    fn acknowledge(&mut self, terms: Terms<'_>, lsn: Option<Lsn>, out: &mut Outbox) {
        if terms.from_memory && !self.tail.is_durable(lsn) {
            terms.asker.reply(ReplicaReply::Held, out);
        } else {
            self.tail.answer(terms.asker, ReplicaReply::Durable, lsn, out);
        }
    }

    /// Has the memtable written when it is large enough. Not while tables are dropped: it might go with them. Nor while the
    /// log is read back: see [`anser_storage::Engine::recovered_log`].
    pub fn flush_if_due(&mut self, out: &mut Outbox) {
        self.flush(Engine::freeze, out);
    }

    /// The same where room is short, however little is in it.
    pub fn flush_for_room(&mut self, now: Now, out: &mut Outbox) {
        if self.room.flushes(now) {
            self.flush(Engine::freeze_early, out);
        }
    }

    fn flush(&mut self, freeze: impl FnOnce(&mut Engine) -> Option<(Arc<Frozen>, Lsn)>, out: &mut Outbox) {
        if self.copies.is_wiping() || self.phase != Phase::Serving {
            return;
        }
        if let Some((frozen, through)) = freeze(&mut self.engine) {
            out.disk(DiskRequest::Flush { frozen, through });
        }
    }

    /// It does not hold all any more that it minted: from now on it mints under a new Life.
    pub fn begin_life(&mut self) {
        self.actor.instance = self.actor.instance.next();
        self.counter = 0;
    }

    /// A group's tables are lost, and with them what was promised of these partitions. It no longer holds all that it minted, so
    /// it mints under a new Life.
    pub fn lose(&mut self, group: Group, lost: &[PartitionId], own: RingVersion, out: &mut Outbox) {
        self.copies.lose(group, lost.iter().copied());
        self.engine.drop_group(group);
        self.begin_life();
        // What these acknowledge may be lost by now; whether it is, nobody can say.
        self.tail.refuse(|asker| group_of(asker.partition) == group, Refusal::Crashed, own, out);
    }
}
