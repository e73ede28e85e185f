//! When what is due: probes, suspects whose time is up, rumours, greetings, exchanges of beliefs, what is kept.
//!
//! Calls that come early or twice do nothing: each timer is looked at on its own.

use crate::config::Probing;
use crate::detector::Stage;
use crate::directories::ASK_GAP_MS;
use crate::membership::Membership;
use alloc::vec::Vec;
use anser_machine::Outbox;
use anser_model::NodeId;
use anser_proto::Tick;
use anser_proto::gossip::PeerState;

/// To how many peers fresh rumours go at a time.
const GOSSIP_FANOUT: usize = 3;
/// Between two exchanges of beliefs with newly met peers.
const EXCHANGE_GAP_MS: u64 = 100;
/// What is kept of peers is written so much later than it changed, with what changes meanwhile.
const SAVE_DELAY_MS: u64 = 1000;
/// Between two writes of it.
const SAVE_GAP_MS: u64 = 5000;

/// When what is next.
#[derive(Debug, Default)]
pub(crate) struct Timers {
    probe: Tick,
    dead_probe: Tick,
    push_pull: Tick,
    gossip: Option<Tick>,
    gossip_after: Tick,
    /// When the next ones are greeted, and all who still are to be.
    pub greet: Option<Tick>,
    pub greetings: Vec<NodeId>,
    save_peers: Option<Tick>,
    save_after: Tick,
    exchange_after: Tick,
    ask: Option<Tick>,
}

impl Timers {
    /// Whether beliefs may be exchanged with somebody new now; counts it as done.
    pub fn may_exchange(&mut self, now: Tick) -> bool {
        let may = now >= self.exchange_after;
        if may {
            self.exchange_after = now.plus_ms(EXCHANGE_GAP_MS);
        }
        may
    }
}

impl Membership {
    /// Begins to probe. The first times are drawn, so that nodes started together don't stay in step.
    pub(crate) fn begin_timers(&mut self, now: Tick) {
        let Probing { probe_interval_ms, dead_probe_interval_ms, push_pull_interval_ms, .. } =
            self.config.probing;
        self.timers.probe = now.plus_ms(self.random.below(probe_interval_ms));
        self.timers.dead_probe = now.plus_ms(self.random.below(dead_probe_interval_ms));
        self.timers.push_pull = now.plus_ms(self.random.below(push_pull_interval_ms));
    }

    /// Sets the timers that are needed only sometimes.
    pub(crate) fn set_timers(&mut self, now: Tick) {
        let timers = &mut self.timers;
        if self.spread.is_empty() || !self.peers.any_up() {
            timers.gossip = None;
        } else if timers.gossip.is_none() {
            timers.gossip = Some(now.max(timers.gossip_after));
        }
        let unsaved = self.peers.addresses_changed() || self.directories.changed();
        if unsaved && timers.save_peers.is_none() && !self.disk_failed {
            timers.save_peers = Some(now.plus_ms(SAVE_DELAY_MS).max(timers.save_after));
        }
        timers.ask = match self.own.is_asking() {
            true => timers.ask.or(Some(now.plus_ms(ASK_GAP_MS))),
            false => None,
        };
    }

    /// The next timer, and what it is for.
    pub(crate) fn next_timer(&self) -> Option<(Tick, &'static str)> {
        let timers = &self.timers;
        let always =
            [(timers.probe, "probe"), (timers.dead_probe, "probe the dead"), (timers.push_pull, "exchange")];
        let sometimes = [
            (timers.gossip, "gossip"),
            (timers.greet, "greet"),
            (timers.save_peers, "save what is kept of peers"),
            (timers.ask, "ask for the folder"),
            (self.own.until(), "trust the folder"),
            (self.detector.next_due(), "judge a probe"),
            (self.peers.next_overdue(), "end a suspicion"),
        ];
        let sometimes = sometimes.into_iter().filter_map(|(at, why)| at.map(|at| (at, why)));
        let versions = self.versions.next_timer().into_iter().flatten();
        let decisions = self.proposing.next_timer().into_iter().chain(self.moving.next_timer());
        let decisions = decisions.chain(self.first_record.next_timer());
        always.into_iter().chain(sometimes).chain(versions).chain(decisions).min_by_key(|(at, _)| *at)
    }

    /// Does what is due.
    pub(crate) fn run_timers(&mut self, now: Tick, out: &mut Outbox) {
        if self.first_record.next_timer().is_some_and(|(at, _)| at <= now) {
            self.take_first(now, out);
        }
        for (seq, probe) in self.detector.take_due(now) {
            match probe.stage {
                Stage::Direct => self.ask_others(now, seq, probe, out),
                Stage::Indirect => self.judge_probe(now, &probe, out),
                Stage::Relayed(..) => {}
            }
        }
        for node in self.peers.overdue(now) {
            self.peers.condemn(node, PeerState::Dead, now);
            self.spread.add(node);
        }
        if now >= self.timers.probe {
            self.timers.probe =
                now.plus_ms(self.detector.stretched_ms(self.config.probing.probe_interval_ms));
            self.probe_next(now, out);
        }
        if now >= self.timers.dead_probe {
            self.timers.dead_probe = now.plus_ms(self.config.probing.dead_probe_interval_ms);
            self.probe_dead(now, out);
        }
        if now >= self.timers.push_pull {
            self.timers.push_pull = now.plus_ms(self.config.probing.push_pull_interval_ms);
            for node in self.draw(1, |peer| peer == PeerState::Alive, None) {
                self.exchange(now, node, out);
            }
        }
        self.set_timers(now);
        if self.timers.gossip.is_some_and(|at| now >= at) {
            self.timers.gossip = None;
            self.timers.gossip_after = now.plus_ms(self.config.probing.gossip_interval_ms);
            for node in self.draw(GOSSIP_FANOUT, |peer| peer != PeerState::Dead, None) {
                self.send_rumours(now, node, out);
            }
        }
        if self.timers.greet.is_some_and(|at| now >= at) {
            self.greet_some(now, out);
        }
        if self.timers.ask.is_some_and(|at| now >= at) {
            self.timers.ask = Some(now.plus_ms(ASK_GAP_MS));
            self.ask_for_directory(now, out);
        }
        self.run_versions(now, out);
        self.run_proposals(now, out);
        if self.timers.save_peers.is_some_and(|at| now >= at) {
            self.timers.save_peers = None;
            self.timers.save_after = now.plus_ms(SAVE_GAP_MS);
            self.save_peers(&[], out);
        }
    }
}
