//! Coordinates the replicas of a data centre, so that only one of them fetches a key over the WAN.
//!
//! Every replica compares with its remote peers, but they take turns to repair a tree. The *gateway* goes
//! first, and each further replica a little later. A replica that fetches a tree claims it, and afterwards
//! has the other local replicas fetch it from itself. All wait while replicated writes arrive late, since
//! the missing keys are probably among them.
//!
//! Invariant: every wait ends by itself, so a dead, lost or stuck gateway only delays a repair, and a lost
//! notice only costs a second transfer. Not an elected gateway, since it would need a failover of its own.

use crate::context::Context;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use anser_model::NodeId;
use anser_model::merkle::TreeId;
use anser_proto::Tick;
use anser_proto::quorum::sync::SyncReply;

/// The gateway's wait, in which a local peer can still report a backlog.
const FIRST_TURN_MS: u64 = 500;
/// The additional wait of each further replica.
const TURN_MS: u64 = 1_000;
/// The interval at which claims and backlog notices are repeated, and how long each of them holds.
const NOTICE_INTERVAL_MS: u64 = 1_000;
const NOTICE_TTL_MS: u64 = 3_000;
/// After a failed repair, a replica leaves the tree to its local peers for this multiple of the time lost.
const YIELD_FACTOR: u64 = 3;
const YIELD_US_MAX: u64 = 30_000_000;
/// The longest wait for one backlog. A link that never catches up must not stop anti-entropy.
const BACKLOG_WAIT_MS_MAX: u64 = 180_000;
/// The interval at which waiting repairs are reconsidered.
const POLL_MS: u64 = 250;

/// A period in which replicated writes reach this data centre late.
#[derive(Clone, Copy, Debug)]
struct Backlog {
    since: Tick,
    until: Tick,
}

#[derive(Debug, Default)]
pub(super) struct Wan {
    /// Trees that are left to another local replica until some time. Bounded by the trees of this node.
    holds: BTreeMap<TreeId, Tick>,
    /// Whether this node itself receives late writes.
    is_receiving_backlog: bool,
    backlog: Option<Backlog>,
    next_notices: Tick,
    next_poll: Tick,
}

impl Wan {
    /// Leaves a tree to the live replicas that precede this one, for as long as they need to claim it.
    pub fn await_turn(&mut self, cx: &Context, tree: TreeId, is_alive: impl Fn(&NodeId) -> bool) {
        self.hold(tree, cx.now.plus_ms(FIRST_TURN_MS + turn_ms(cx, tree, is_alive)));
    }

    /// Another local replica is fetching a tree. If it stops, the rest take turns again.
    pub fn on_claim(&mut self, cx: &Context, tree: TreeId, is_alive: impl Fn(&NodeId) -> bool) {
        self.hold(tree, cx.now.plus_ms(NOTICE_TTL_MS + turn_ms(cx, tree, is_alive)));
    }

    /// This node failed to fetch a tree. If it tried the next source immediately, a node that cannot receive
    /// pages would keep its claim for minutes.
    pub fn on_failure(
        &mut self,
        cx: &Context,
        tree: TreeId,
        started_at: Tick,
        is_alive: impl Fn(&NodeId) -> bool,
    ) {
        if local_replicas(cx, tree).iter().any(is_alive) {
            let yield_us = cx.now.since_us(started_at).saturating_mul(YIELD_FACTOR).min(YIELD_US_MAX);
            self.hold(tree, cx.now.plus_us(yield_us));
        }
    }

    fn hold(&mut self, tree: TreeId, until: Tick) {
        let held = self.holds.entry(tree).or_default();
        *held = until.max(*held);
    }

    pub fn is_held(&self, now: Tick, tree: &TreeId) -> bool {
        self.holds.get(tree).is_some_and(|until| now < *until)
    }

    pub fn set_receiving_backlog(&mut self, now: Tick, is_receiving: bool) {
        self.is_receiving_backlog = is_receiving;
        self.next_notices = now;
        self.next_poll = now;
    }

    /// A node in this data centre receives late writes.
    pub fn on_backlog(&mut self, now: Tick) {
        let since = self.backlog.filter(|backlog| now < backlog.until).map_or(now, |backlog| backlog.since);
        self.backlog = Some(Backlog { since, until: now.plus_ms(NOTICE_TTL_MS) });
    }

    pub fn awaits_backlog(&self, now: Tick) -> bool {
        self.backlog
            .is_some_and(|Backlog { since, until }| now < until.min(since.plus_ms(BACKLOG_WAIT_MS_MAX)))
    }

    /// Sends a notice about a tree to its other replicas in this data centre.
    pub fn announce(&self, cx: &mut Context, tree: TreeId, notice: &SyncReply) {
        let me = cx.local.id;
        for node in local_replicas(cx, tree).into_iter().filter(|node| *node != me) {
            cx.notify(node, notice.clone());
        }
    }

    pub fn claim(&self, cx: &mut Context, tree: TreeId) {
        self.announce(cx, tree, &SyncReply::FetchingTree { tree: super::name_of(tree) });
    }

    /// Repeats the claims on the trees in flight, and reports a backlog to the `local_peers`.
    pub fn poll(
        &mut self,
        cx: &mut Context,
        in_flight: impl Iterator<Item = TreeId>,
        local_peers: impl Iterator<Item = NodeId>,
    ) {
        let now = cx.now;
        if self.next_poll <= now {
            self.next_poll = now.plus_ms(POLL_MS);
            self.holds.retain(|_, until| now < *until);
        }
        if now < self.next_notices {
            return;
        }
        self.next_notices = now.plus_ms(NOTICE_INTERVAL_MS);
        in_flight.for_each(|tree| self.claim(cx, tree));
        if self.is_receiving_backlog {
            self.on_backlog(now);
            local_peers.for_each(|node| cx.notify(node, SyncReply::BacklogArriving));
        }
    }

    /// When to [poll](Wan::poll) next, given whether WAN repairs are waiting or in flight.
    pub fn next_poll(&self, has_repairs: bool) -> Option<Tick> {
        (has_repairs || self.is_receiving_backlog).then_some(self.next_poll)
    }
}

/// The time for the turns of the live replicas that precede this one.
fn turn_ms(cx: &Context, tree: TreeId, is_alive: impl Fn(&NodeId) -> bool) -> u64 {
    let replicas = local_replicas(cx, tree);
    let ahead = replicas.iter().take_while(|node| **node != cx.local.id).filter(|node| is_alive(node));
    TURN_MS * ahead.count() as u64
}

/// The replicas of a tree in this node's data centre, in the order of their turns. The order differs between
/// partitions, which spreads the work.
pub(super) fn local_replicas(cx: &Context, tree: TreeId) -> Vec<NodeId> {
    let Some(record) = &cx.local.record else { return Vec::new() };
    let (Some(me), Some(keyspace)) = (record.entry(&cx.local.id), record.keyspace_by_id(tree.keyspace))
    else {
        return Vec::new();
    };
    let sites = record.placement.sites(&keyspace.replicas, tree.partition);
    let mut nodes: Vec<NodeId> = sites.iter().filter(|site| site.dc == me.dc).map(|site| site.node).collect();
    nodes.sort_unstable();
    let first = usize::from(tree.partition.0).checked_rem(nodes.len()).unwrap_or(0);
    nodes.rotate_left(first);
    nodes
}
