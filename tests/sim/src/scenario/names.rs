//! Short, stable names for nodes, replica instances, requests and contexts, and the notation for key states.
//!
//! The version `c1.1@n1a:1 "bread"` is the first write of client 1, with the first dot of the first
//! observed replica instance of node 1. After its versions, a state lists only the metadata that they do not
//! imply.

use crate::cluster::Cluster;
use anser_model::state::register::Ballot;
use anser_model::types::operation::Revision;
use anser_model::{Context, Dot, DotAuthor, Hlc, InstanceId, KeyState, NodeId, RequestId, VersionBody};
use std::collections::{BTreeMap, BTreeSet};

/// Longer values are shown by their length.
const VALUE_SHOWN_MAX: usize = 24;

/// The names assigned so far.
#[derive(Debug, Default)]
pub(super) struct Names {
    /// Node indices in name order: by data centre, then by node ID.
    order: Vec<usize>,
    ids: Vec<NodeId>,
    instances: BTreeMap<usize, Vec<InstanceId>>,
    /// The counters of each author's dots. They follow timestamps, and so are shown by their rank.
    counters: BTreeMap<DotAuthor, BTreeSet<u64>>,
    requests: BTreeMap<RequestId, String>,
    hashes: BTreeMap<u64, String>,
    tokens: Vec<String>,
    digests: BTreeMap<u64, String>,
    pub ballots: Vec<Ballot>,
    pub revisions: Vec<Revision>,
    /// Whether commands are for a typed key, instead of a register.
    pub has_types: bool,
    pub writers: Vec<u64>,
    pub stamps: Vec<Hlc>,
}

impl Names {
    /// Names the nodes of a cluster.
    pub fn of(cluster: &Cluster) -> Names {
        let mut order: Vec<usize> = (0..cluster.nodes.len()).collect();
        order.sort_by_key(|n| (cluster.nodes[*n].entry.dc.clone(), *n));
        let ids = cluster.nodes.iter().map(|node| node.id()).collect();
        let digests = [(KeyState::default().digest(), "nothing".to_owned())].into();
        Names { order, ids, digests, has_types: cluster.profile.has_types, ..Names::default() }
    }

    /// All node indices, in name order.
    pub fn nodes(&self) -> Vec<usize> {
        self.order.clone()
    }

    /// The name of the node with index `n`.
    pub fn node(&self, n: usize) -> String {
        let number = self.order.iter().position(|index| *index == n);
        number.map_or_else(|| "n?".into(), |number| format!("n{}", number + 1))
    }

    /// The index of the named node.
    pub fn index(&self, name: &str) -> Option<usize> {
        let number: usize = name.strip_prefix('n')?.parse().ok()?;
        self.order.get(number.checked_sub(1)?).copied()
    }

    /// The index of the node with this ID.
    pub fn index_of(&self, id: &NodeId) -> Option<usize> {
        self.ids.iter().position(|known| known == id)
    }

    /// The name of the node with this ID.
    pub fn id(&self, id: &NodeId) -> String {
        self.index_of(id).map_or_else(|| "n?".into(), |n| self.node(n))
    }

    /// Registers the name of a request.
    pub fn register(&mut self, rid: RequestId, name: String) {
        self.hashes.insert(rid.hash64(), name.clone());
        self.requests.insert(rid, name);
    }

    /// A request's name.
    pub fn request(&self, rid: &RequestId) -> String {
        self.requests.get(rid).cloned().unwrap_or_else(|| "?".into())
    }

    /// The name of a context token. Tokens are numbered in order of first appearance.
    pub fn token(&mut self, text: &str) -> String {
        format!("T{}", ordinal(&mut self.tokens, text.to_owned()))
    }

    /// Looks up a context token by name.
    pub fn token_named(&self, name: &str) -> Option<&str> {
        let number: usize = name.strip_prefix('T')?.parse().ok()?;
        self.tokens.get(number.checked_sub(1)?).map(String::as_str)
    }

    /// The dots of the state that has this digest.
    pub fn digest(&self, digest: u64) -> String {
        self.digests.get(&digest).cloned().unwrap_or_else(|| "?".into())
    }

    fn actor(&mut self, id: &NodeId, instance: InstanceId) -> String {
        let index = self.index_of(id).unwrap_or(usize::MAX);
        let number = ordinal(self.instances.entry(index).or_default(), instance) - 1;
        let letter = char::from(b'a' + u8::try_from(number % 26).unwrap_or(0));
        format!("{}{letter}", self.id(id))
    }

    fn dot(&mut self, dot: &Dot) -> String {
        format!("{}:{}", self.actor(&dot.actor.node, dot.actor.life), self.rank(dot))
    }

    /// The number of an author's observed dots up to this one.
    fn rank(&self, dot: &Dot) -> usize {
        self.counters.get(&dot.actor).map_or(0, |counters| counters.range(..=dot.counter).count())
    }

    /// Formats an encoded key state.
    pub fn encoded(&mut self, state: &[u8]) -> String {
        KeyState::decode(state).map_or_else(|_| "{unreadable}".into(), |state| self.state(&state))
    }

    /// Formats a key state.
    pub fn state(&mut self, state: &KeyState) -> String {
        if let Some(register) = state.register() {
            let text = self.register_state(register);
            self.digests.insert(state.digest(), text.clone());
            return text;
        }
        if state.has_cells() {
            let text = self.typed_state(state);
            let context = self.cells_context(state);
            self.digests.insert(state.digest(), context);
            return text;
        }
        let mut implied = Context::default();
        let mut versions = Vec::new();
        let mut all_dots = Vec::new();
        for (rid, version) in state.live() {
            for dot in &version.dots {
                self.counters.entry(dot.actor).or_default().insert(dot.counter);
            }
            let dots: Vec<String> = version.dots.iter().map(|dot| self.dot(dot)).collect();
            version.dots.iter().for_each(|dot| implied.insert(dot));
            versions.push(format!("{}@{} {}", self.request(rid), dots.join("+"), content(version)));
            all_dots.extend(dots);
        }
        let dots = if all_dots.is_empty() { "nothing".to_owned() } else { all_dots.join(" ") };
        self.digests.insert(state.digest(), dots);
        let seen = state.context().entries().iter().filter(|(actor, counter)| implied.get(actor) != *counter);
        let seen = seen.map(|(actor, counter)| Dot { actor: *actor, counter: *counter });
        // A receipt's context ends just before an unseen sibling, which may be its author's first dot.
        let seen: Vec<Dot> = seen.filter(|dot| self.rank(dot) > 0).collect();
        let seen: Vec<String> = seen.iter().map(|dot| self.dot(dot)).collect();
        let mut settled: Vec<String> = state
            .superseded()
            .iter()
            .map(|(hash, _)| self.hashes.get(hash).cloned().unwrap_or_else(|| "?".into()))
            .collect();
        settled.sort();
        let mut parts = vec![versions.join(" | ")];
        if !seen.is_empty() {
            parts.push(format!("seen {}", seen.join(" ")));
        }
        if !settled.is_empty() {
            parts.push(format!("superseded {}", settled.join(" ")));
        }
        let swept = state.watermark().filter(|swept| state.live().iter().all(|(rid, _)| *rid != swept.rid));
        if let Some(swept) = swept.filter(|swept| swept.rid.writer != 0) {
            parts.push(format!("supersedes writes before {}", self.request(&swept.rid)));
        }
        parts.retain(|part| !part.is_empty());
        format!("{{{}}}", parts.join("; "))
    }
}

/// The number of an item in order of appearance, from 1.
pub(super) fn ordinal<T: PartialEq>(seen: &mut Vec<T>, item: T) -> usize {
    let index = seen.iter().position(|known| *known == item).unwrap_or_else(|| {
        seen.push(item);
        seen.len() - 1
    });
    index + 1
}

/// Formats the value, tombstone or stub of a version.
pub(super) fn content(version: &anser_model::Version) -> String {
    if version.is_stub { "stub".into() } else { value(&version.body) }
}

/// Formats a value or tombstone.
pub(super) fn value(body: &VersionBody) -> String {
    match body {
        VersionBody::Tombstone => "tombstone".into(),
        VersionBody::Value(bytes) => text(bytes),
    }
}

/// Quotes a short value, or gives the length of a long one.
pub(super) fn text(bytes: &[u8]) -> String {
    if bytes.len() > VALUE_SHOWN_MAX {
        format!("<{} bytes>", bytes.len())
    } else {
        format!("{:?}", String::from_utf8_lossy(bytes))
    }
}
