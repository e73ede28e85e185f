//! Answers for the whole data centre, if a returning client reaches too few of its nodes.
//!
//! The node passes the request on, and answers the client's later requests from the reports that it has got.
//! A report is dated from its question, so its time in transit only makes it vouch for less (I-238).

use super::{AntiEntropy, PassSubject, Passes, is_alive};
use crate::context::{Context, SyncRequester};
use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use anser_model::NodeId;
use anser_proto::quorum::catch_up::covers_local_reads;
use anser_proto::quorum::catch_up::{CatchUpRequest, RelayedCatchUp};
use anser_proto::quorum::sync::SyncReply;
use anser_proto::{Body, Tick};

/// The least interval between two relayed requests with one subject.
const RELAY_INTERVAL_MS: u64 = 1_000;

/// The reports of the other local nodes about one subject.
#[derive(Debug, Default)]
pub(super) struct PassReports {
    /// Each node has the writes that at this time were older than this many microseconds.
    by_node: BTreeMap<NodeId, (Tick, u64)>,
    relay_not_before: Tick,
}

impl PassReports {
    fn vouches(&self, node: &NodeId, now: Tick, age_ms: u64) -> bool {
        let Some((asked_at, age_us)) = self.by_node.get(node) else { return false };
        now.since_us(*asked_at).saturating_add(*age_us) < age_ms.saturating_mul(1000)
    }
}

impl AntiEntropy {
    /// Whether this node, or its data centre, has the writes that a client asks for.
    pub fn on_catch_up(&mut self, cx: &mut Context, request: CatchUpRequest) -> bool {
        let has_caught_up = self.catch_up(cx, request.clone());
        if !request.is_for_site {
            return has_caught_up;
        }
        let Some(record) = cx.local.record.clone() else { return false };
        let Some(me) = record.entry(&cx.local.id) else { return false };
        let local = record.roster.iter().filter(|entry| entry.dc == me.dc).map(|entry| entry.member.node);
        let mut nodes: Vec<NodeId> = local.filter(|node| is_alive(&self.members, node)).collect();
        let mut lagging = Vec::new();
        let mut reports = self.passes_of(cx, &request).map(|passes| &mut passes.reports);
        if let (Some(age_ms), Some(reports)) = (request.age_ms, &reports) {
            lagging.extend(nodes.extract_if(.., |node| !reports.vouches(node, cx.now, age_ms)));
        } else if !has_caught_up {
            // The answer depends on no pass, so the other nodes would give the same one.
            return false;
        }
        nodes.extend(has_caught_up.then_some(cx.local.id));
        if covers_local_reads(&nodes, &request.keyspace, &me.dc, &record) {
            return true;
        }
        if let Some(reports) = &mut reports
            && !lagging.is_empty()
            && reports.relay_not_before <= cx.now
        {
            reports.relay_not_before = cx.now.plus_ms(RELAY_INTERVAL_MS);
            let asked = Box::new(RelayedCatchUp { request, sent_at_us: cx.now.0 });
            for node in lagging {
                cx.notify(node, SyncReply::CatchUpWanted(asked.clone()));
            }
        }
        false
    }

    /// Handles a request that another node has passed on.
    pub fn on_catch_up_wanted(&mut self, cx: &mut Context, from: SyncRequester, asked: Box<RelayedCatchUp>) {
        if cx.is_member(&from.address.node)
            && self.catch_up(cx, asked.request.clone())
            && let Some(proven_at) = self.passes_of(cx, &asked.request).and_then(|passes| passes.proven_at)
        {
            let age_us = cx.now.since_us(proven_at);
            cx.respond(from, Body::Synced(SyncReply::CaughtUp { asked, age_us }));
        }
    }

    /// Records another node's answer to a question of this actor's generation.
    pub fn on_caught_up(&mut self, cx: &Context, from: NodeId, asked: &RelayedCatchUp, age_us: u64) {
        if cx.is_member(&from)
            && let Some(passes) = self.passes_of(cx, &asked.request)
        {
            passes.reports.by_node.insert(from, (Tick(asked.sent_at_us), age_us));
        }
    }

    fn passes_of(&mut self, cx: &Context, request: &CatchUpRequest) -> Option<&mut Passes> {
        let record = cx.local.record.as_ref().filter(|record| record.ring_version == request.ring_version)?;
        self.catch_ups.subjects.get_mut(&PassSubject {
            keyspace: record.keyspace(&request.keyspace)?.id,
            from: request.from.clone(),
            has_weak_writes: request.has_weak_writes,
        })
    }
}
