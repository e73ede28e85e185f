//! Operations on keys: whether they are admitted, the look-up of the key's state, and what becomes of them.

use super::Replica;
use crate::request::admission::admit;
use crate::request::operation::{Operation, Task};
use crate::shard::assignment::Holdings;
use crate::shard::{Broken, Loaded, Phase, Terms};
use alloc::vec::Vec;
use anser_machine::{Now, Outbox, TableId, Ticket};
use anser_model::merkle::TreeId;
use anser_proto::replicate::{Place, ReplicaRequest};
use anser_proto::{Body, Envelope, Refusal, Role};
use anser_storage::{Lookup, Search, StoreKey};
use bytes::Bytes;

/// How a look-up stands.
enum Progress {
    Loaded(Loaded),
    Needs(Search),
    Damaged(TableId),
}

fn loaded(lookup: Lookup) -> Progress {
    let (state, lsn, counts) = match lookup {
        Lookup::Memory { state, lsn, counts } => (Some(state), Some(lsn), Some(counts)),
        Lookup::Table { state } => (Some(state), None, None),
        Lookup::Absent => (None, None, None),
        Lookup::Fetch(search) => return Progress::Needs(search),
        Lookup::Damaged { table, .. } => return Progress::Damaged(table),
    };
    Progress::Loaded(Loaded { state, lsn, counts })
}

impl Replica {
    /// What the shard holds, while it answers at all.
    pub(super) fn serving_holdings(&self) -> Result<&Holdings, Refusal> {
        match self.shard.phase {
            Phase::Stopped(refusal) => Err(refusal),
            Phase::Serving => self.holdings.as_ref().ok_or(Refusal::NotServing),
            Phase::New
            | Phase::ReadingCopies
            | Phase::ReadingTables
            | Phase::ReadingLog
            | Phase::ReadBack => Err(Refusal::NotServing),
        }
    }

    /// The operation, if it may be handled now. Asked again after each wait: the ring may have moved on.
    pub(super) fn admitted(&self, now: Now, operation: Operation, out: &mut Outbox) -> Option<Operation> {
        let asker = operation.asker;
        if asker.is_gone(now) {
            return None;
        }
        let admission = self.serving_holdings().and_then(|holdings| {
            let Place { partition, keyspace, .. } = operation.place;
            let tree = TreeId { partition, keyspace };
            let serves = self.shard.copies.serves_tree(tree);
            if self.hinted.is_dropping(tree) {
                // What is taken now would go too.
                return Err(Refusal::NotServing);
            }
            let for_others = self.knows_hints();
            let fence = self.shard.copies.fence();
            admit(&operation, &self.config.member.node, holdings, (serves, for_others), fence)
        });
        match admission {
            Ok(()) => Some(operation),
            Err(refusal) => {
                asker.refuse(refusal, self.step(), out);
                None
            }
        }
    }

    /// Prepares the look-ups that these messages will lead to.
    pub(super) fn prefetch_keys(&self, messages: &[Envelope]) {
        let Some(holdings) = &self.holdings else { return };
        let mut words = Vec::with_capacity(messages.len());
        for message in messages {
            if let Body::Replicate(
                ReplicaRequest::ReadState { place, key, .. }
                | ReplicaRequest::StoreState { place, key, .. }
                | ReplicaRequest::MintVersion { place, key, .. },
            ) = &message.body
            {
                words.push(holdings.first_word(place.keyspace, key));
            }
        }
        self.shard.engine.prefetch(&words);
    }

    /// Looks the key up; carries the operation out, or lets it wait for a block.
    pub(super) fn begin(&mut self, now: Now, operation: Operation, out: &mut Outbox) {
        // Without a ring nothing is admitted.
        let Some(holdings) = &self.holdings else { return };
        let key = holdings.store_key(operation.place.partition, operation.place.keyspace, &operation.key);
        if self.fetches.is_waiting(&key) {
            self.queue(key, operation, out);
            return;
        }
        match loaded(self.shard.engine.lookup(&key, out)) {
            Progress::Loaded(mut loaded) => self.carry_out(now, &operation, &key, &mut loaded, out),
            Progress::Needs(search) => {
                if self.queue(key, operation, out) {
                    self.fetches.fetch(search, &mut self.tickets, out);
                }
            }
            Progress::Damaged(table) => {
                if !self.on_damaged_table(table, out) {
                    operation.asker.refuse(Refusal::DiskFailed, self.step(), out);
                } else if let Some(operation) = self.admitted(now, operation, out) {
                    // Without the tables of its group the look-up ends.
                    self.begin(now, operation, out);
                }
            }
        }
    }

    /// Lets an operation wait for its key's fetch, if there is room.
    fn queue(&mut self, key: StoreKey, operation: Operation, out: &mut Outbox) -> bool {
        let budget = &mut self.shard.tail.budget;
        let room = budget.has_room(operation.payload_bytes());
        if room {
            self.fetches.queue(key, operation, budget);
        } else {
            operation.asker.refuse(Refusal::Busy, self.step(), out);
        }
        room
    }

    /// Carries an operation out on the key's state, which is then the one that it leaves.
    fn carry_out(
        &mut self,
        now: Now,
        operation: &Operation,
        key: &StoreKey,
        loaded: &mut Loaded,
        out: &mut Outbox,
    ) {
        let Operation { asker, place, task, .. } = operation;
        let from_memory = asker.from.role == Role::Coordinator
            && self.holdings.as_ref().is_some_and(|ring| ring.answers_from_memory(place.keyspace));
        let terms = Terms { asker, fence: self.shard.copies.fence().unwrap_or_default(), from_memory };
        let before = loaded.lsn;
        let done = match task {
            Task::Mint(write) => self.shard.mint(now, terms, write, key, loaded, out),
            Task::Store(sent) => {
                let stored = self.shard.store(terms, sent.clone(), key, loaded, out);
                if asker.from == asker.to && before != loaded.lsn {
                    self.catching_up.note_changed(asker.op.seq);
                }
                stored
            }
            Task::Forget(dead) => self.shard.forget(now, terms, dead, key, loaded, out),
            Task::Read(want) => self.shard.read(terms, *want, loaded, out),
        };
        if let Some(lsn) = loaded.lsn.filter(|lsn| Some(*lsn) != before) {
            let Place { partition, keyspace, .. } = *place;
            if self.holdings.as_ref().is_some_and(|ring| ring.is_for_others(keyspace, partition)) {
                let minted = matches!(task, Task::Mint(_));
                self.hinted.note(TreeId { partition, keyspace }, lsn, minted);
            }
        }
        match done {
            Ok(()) => {}
            Err(Broken::State) => self.on_damaged_state(asker, loaded.lsn.is_none(), out),
            Err(Broken::InstanceId) => self.stop_as_clone(asker, out),
        }
    }

    /// Blocks came: the look-up or the page goes on.
    pub(super) fn on_fetched(&mut self, now: Now, ticket: Ticket, blocks: Vec<Bytes>, out: &mut Outbox) {
        let Some(search) = self.fetches.answered(ticket) else {
            self.doubts.answered(ticket);
            self.on_page_blocks(now, ticket, blocks, out);
            return;
        };
        let key = search.key().clone();
        let lookup = match blocks.into_iter().next() {
            Some(block) => self.shard.engine.resume(search, block, out),
            // Its table was merged into others meanwhile.
            None => self.shard.engine.again(&search, out),
        };
        self.go_on(now, &key, lookup, out);
    }

    /// A block can't be had: if what its table held is given up for that, the look-up goes on without; else nothing is lost but this
    /// look-up.
    pub(super) fn on_fetch_failed(&mut self, now: Now, ticket: Ticket, is_damaged: bool, out: &mut Outbox) {
        let of_look_up = self.fetches.place_of(ticket).or_else(|| self.pages.place_of(ticket));
        let Some(place) = of_look_up.or_else(|| self.doubts.place_of(ticket)) else { return };
        let goes_on = match is_damaged {
            true => self.on_damaged_table(place.0, out),
            false => self.on_unreadable_block(now, place, out),
        };
        if goes_on {
            self.on_fetched(now, ticket, Vec::new(), out);
        } else if let Some(search) = self.fetches.answered(ticket) {
            self.refuse_waiting(search.key(), out);
        } else {
            self.refuse_page(ticket, out);
        }
    }

    /// A key's state can't be read, and that of no other copy either.
    fn refuse_waiting(&mut self, key: &StoreKey, out: &mut Outbox) {
        let step = self.step();
        for operation in self.fetches.finish(key, &mut self.shard.tail.budget) {
            operation.asker.refuse(Refusal::DiskFailed, step, out);
        }
    }

    /// Goes on with a look-up: fetches the next block, or carries out all that waited for it.
    fn go_on(&mut self, now: Now, key: &StoreKey, lookup: Lookup, out: &mut Outbox) {
        let mut loaded = match loaded(lookup) {
            Progress::Loaded(loaded) => loaded,
            Progress::Needs(search) => {
                self.fetches.fetch(search, &mut self.tickets, out);
                return;
            }
            Progress::Damaged(table) => {
                if !self.on_damaged_table(table, out) {
                    return self.refuse_waiting(key, out);
                }
                match loaded(self.shard.engine.lookup(key, out)) {
                    Progress::Loaded(loaded) => loaded,
                    // It has no tables any more; or the shard has stopped.
                    Progress::Needs(_) | Progress::Damaged(_) => return,
                }
            }
        };
        for operation in self.fetches.finish(key, &mut self.shard.tail.budget) {
            if let Some(operation) = self.admitted(now, operation, out) {
                self.carry_out(now, &operation, key, &mut loaded, out);
            }
        }
    }
}
