//! The scripted network: delivers a message unless it is held, its link is cut or its destination is down.

use super::{Scenario, format};
use crate::job::Job;
use anser_proto::frame;
use anser_proto::{Body, Envelope, Role, Tick};
use bytes::Bytes;

/// Virtual time allowed per delivered message, so that its immediate effects are traced below it.
const DELIVERY_US: u64 = 10;

/// Selects messages. `None` matches anything, except that gossip matches only its own kind or `Gossip`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Filter {
    pub from: Option<usize>,
    pub to: Option<usize>,
    pub kind: Option<String>,
}

/// An intercepted message.
#[derive(Debug)]
pub(super) struct HeldMessage {
    pub from: usize,
    /// Endpoint index; clients follow nodes.
    pub to: usize,
    pub kind: String,
    pub is_gossip: bool,
    /// The message as it appears in the trace.
    pub text: String,
    boot: u32,
    bytes: Bytes,
}

impl Filter {
    pub fn matches(&self, from: usize, to: usize, kind: &str, is_gossip: bool) -> bool {
        let ends = self.from.is_none_or(|selected| selected == from)
            && self.to.is_none_or(|selected| selected == to);
        ends && match &self.kind {
            None => !is_gossip,
            Some(selected) => selected == kind || (is_gossip && selected == "Gossip"),
        }
    }
}

impl Scenario {
    /// The trace suffix of a message that will not be delivered normally; otherwise empty.
    pub(super) fn mark(&self, from: usize, envelope: &Envelope) -> &'static str {
        let to = match envelope.to.role {
            Role::Session => self.world.cluster.nodes.len() + envelope.to.slot as usize,
            _ => self.names.index_of(&envelope.to.node).unwrap_or(from),
        };
        self.mark_between(from, to, &envelope.body)
    }

    /// Like `mark`, for two endpoint indices.
    pub(super) fn mark_between(&self, from: usize, to: usize, body: &Body) -> &'static str {
        if from == to {
            return "";
        }
        let down = self.world.cluster.nodes.get(to).is_some_and(|node| !node.up);
        let is_gossip = matches!(body, Body::Gossip(_));
        let held =
            || self.filters.iter().any(|filter| filter.matches(from, to, &format::kind(body), is_gossip));
        if down {
            " [node down]"
        } else if self.world.cluster.network.is_cut(from, to) {
            " [link cut]"
        } else if held() {
            " [held]"
        } else {
            ""
        }
    }

    /// Delivers a frame, or holds it if a filter matches.
    pub(super) fn carry(&mut self, job: Job) {
        let (from, to, boot, bytes) = match &job {
            Job::Frame { from, to, boot, bytes } => (*from, *to, *boot, bytes.clone()),
            Job::Reply { client, from, bytes } => {
                (*from, self.world.cluster.nodes.len() + client, 0, bytes.clone())
            }
            _ => return self.run_traced(job),
        };
        let envelope = self.decode(from, to, &bytes);
        if self.loses_indirect && matches!(envelope.body, Body::Indirect(_)) {
            return;
        }
        let kind = format::kind(&envelope.body);
        let is_gossip = matches!(envelope.body, Body::Gossip(_));
        if self.filters.iter().any(|filter| filter.matches(from, to, &kind, is_gossip)) {
            let text = self.text(from, to, &envelope);
            return self.held.push(HeldMessage { from, to, kind, is_gossip, text, boot, bytes });
        }
        self.arrive(from, to, boot, bytes);
    }

    fn arrive(&mut self, from: usize, to: usize, boot: u32, bytes: Bytes) {
        // A scripted client does not process replies: they were traced when sent.
        if to < self.world.cluster.nodes.len() {
            self.run_traced(Job::Frame { from, to, boot, bytes });
        }
    }

    /// Delivers a held message.
    pub(super) fn deliver(&mut self, held: &HeldMessage) {
        self.lines.push(format!("> {}", held.text));
        if self.world.cluster.nodes.get(held.to).is_some_and(|node| node.boot != held.boot) {
            self.lines.push("  (addressed to a process that has exited)".into());
        }
        self.arrive(held.from, held.to, held.boot, held.bytes.clone());
        self.advance(DELIVERY_US);
    }

    /// Removes and returns the held messages that match.
    pub(super) fn take_held(&mut self, filter: &Filter) -> Vec<HeldMessage> {
        let (selected, others) = std::mem::take(&mut self.held)
            .into_iter()
            .partition(|held| filter.matches(held.from, held.to, &held.kind, held.is_gossip));
        self.held = others;
        selected
    }

    fn decode(&self, from: usize, to: usize, bytes: &[u8]) -> Envelope {
        let nodes = &self.world.cluster.nodes;
        let end = nodes.get(to).or(nodes.get(from)).expect("one end is a node").id();
        let sender = nodes.get(from).map_or(end, |node| node.id());
        frame::decode(bytes, sender, end, Tick(self.world.cluster.now())).expect("a held frame decodes")
    }

    fn text(&mut self, from: usize, to: usize, envelope: &Envelope) -> String {
        let nodes = self.world.cluster.nodes.len();
        let name = |scenario: &Scenario, end: usize, role: Role| match end.checked_sub(nodes) {
            Some(client) => format!("c{}", client + 1),
            None => format!("{}.{}", scenario.names.node(end), role.name()),
        };
        let sender = name(self, from, envelope.from.role);
        let receiver = name(self, to, envelope.to.role);
        format!("{sender} -> {receiver} {}", self.names.body(&envelope.body))
    }
}
