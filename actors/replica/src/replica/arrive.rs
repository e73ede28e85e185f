//! Has copies that come to this node read what they lack, and tells how far they are.

use super::Replica;
use super::exchange::address;
use crate::request::operation::Asker;
use crate::shard::Phase;
use crate::transfer::arrivals::{Errand, READ_MS};
use crate::transfer::merkle_diff::CatchUp;
use alloc::collections::{BTreeMap, BTreeSet};
use anser_machine::{ArrivalsSummary, Now, Outbox, Peers};
use anser_model::ring::Progress;
use anser_proto::gossip::PeerState;
use anser_proto::sync::SyncReply;
use anser_proto::{Body, Envelope, OpId};

impl Replica {
    /// Who seems dead is not waited for.
    pub(super) fn bury(&mut self, now: Now, peers: &Peers, out: &mut Outbox) {
        let dead = peers.iter().filter(|(_, peer)| peer.state == PeerState::Dead).map(|(node, _)| *node);
        self.arrivals.bury(dead.collect::<BTreeSet<_>>());
        self.go_on_arriving(now, out);
    }

    /// Reads what is to be read next.
    pub(super) fn go_on_arriving(&mut self, now: Now, out: &mut Outbox) {
        let me = self.config.member.node;
        while self.shard.phase == Phase::Serving
            && self.can_rebuild()
            && !self.catching_up.is_full()
            && let Some(holdings) = &self.holdings
            && let Some(errand) = self.arrivals.next(now.tick, holdings.arriving(), &me)
        {
            let Errand { seq, tree, with } = errand;
            let own = address(tree.partition, me);
            let asker = Asker {
                from: own,
                to: own,
                op: OpId { generation: self.config.generation, seq },
                step: self.epoch(tree),
                deadline: now.tick.plus_ms(READ_MS),
                partition: tree.partition,
            };
            self.begin_catching_up(now, CatchUp::new(asker, tree, with), out);
        }
        self.arrivals.put_off(now.tick);
    }

    /// Something was read, or could not be.
    pub(super) fn on_arrival_answer(&mut self, now: Now, answer: &Envelope, out: &mut Outbox) {
        let is_own =
            answer.from.node == self.config.member.node && answer.op.generation == self.config.generation;
        if is_own && self.shard.phase == Phase::Serving {
            let is_read = matches!(answer.body, Body::Synced(SyncReply::CaughtUp { .. }));
            self.arrivals.hear(now.tick, answer.op.seq, is_read);
            self.go_on_arriving(now, out);
            self.publish_copies(out);
        }
    }

    /// How far they are.
    pub(super) fn arrivals_summary(&self) -> ArrivalsSummary {
        let Some(holdings) = &self.holdings else { return BTreeMap::new() };
        let me = self.config.member.node;
        let progress = holdings.arriving().iter().map(|one| {
            let progress = match self.shard.copies.serves(one.partition) {
                true if self.arrivals.is_filled(one, &me) => Progress::Filled,
                // It lost something, and is not to be filled on.
                false if one.comes_to(&me) => Progress::Hopeless,
                true | false => Progress::UnderWay,
            };
            (one.name(), (one.epoch, progress))
        });
        progress.collect()
    }
}
