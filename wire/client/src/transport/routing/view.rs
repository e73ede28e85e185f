//! The client's view of the cluster: the ring record, and a [`Peer`] for every member.
//!
//! A view is immutable. A newer view replaces it, and takes over the unchanged peers with their connections.

use crate::transport::peer::{Peer, PeerContext};
use anser_model::ring::{BadRingRecord, DcName, QuorumKind, Record};
use anser_model::{KeyspaceName, NodeId};
use anser_proto::client::RingReply;
use anser_quic::ClientConnection;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// The least round-trip time of a long link.
const LONG_LINK_MIN: Duration = Duration::from_millis(50);

/// An immutable snapshot of the cluster.
#[derive(Clone)]
pub(crate) struct View {
    /// The ring, with the keyspace modes that the client has learned so far.
    pub record: Record,
    /// Whether a node has reported the modes of all keyspaces in `record`.
    pub has_modes: bool,
    /// The members with a known address, sorted by node ID.
    pub members: Vec<Arc<Peer>>,
    /// The members that the client may dial: all of them or, without discovery, those at listed addresses.
    pub peers: Vec<Arc<Peer>>,
    pub context: PeerContext,
    /// The client's own data centre, which is chosen when it connects.
    pub home: Option<DcName>,
    reply: RingReply,
}

impl View {
    /// Builds a view from `reply`. Returns `None` if the reply is unchanged, or older than `before`.
    pub fn update(before: Option<&View>, reply: RingReply) -> Result<Option<View>, BadRingRecord> {
        let context = before.map(|before| before.context.clone()).unwrap_or_default();
        View::build(before, reply, context)
    }

    /// Like [`View::update`], with the context for new peers.
    pub fn build(
        before: Option<&View>,
        reply: RingReply,
        context: PeerContext,
    ) -> Result<Option<View>, BadRingRecord> {
        if before.is_some_and(|before| before.reply == reply) {
            return Ok(None);
        }
        let mut record = match before {
            Some(before) if before.reply.record == reply.record => before.record.clone(),
            Some(_) | None => Record::decode(&reply.record)?,
        };
        if before.is_some_and(|before| before.record.ring_version > record.ring_version) {
            return Ok(None);
        }
        if let Some(before) = before {
            let ids = record.keyspaces.iter().map(|keyspace| keyspace.id);
            record.grouped.extend(ids.clone().filter(|id| before.record.is_grouped(*id)));
            record.linearizable.extend(ids.filter(|id| before.record.is_linearizable(*id)));
        }
        let mut members: Vec<Arc<Peer>> = Vec::new();
        for (node, address) in &reply.addresses {
            let Some(entry) = record.entry(node) else { continue };
            match before.and_then(|before| find(&before.members, node)) {
                Some(known) if known.address == *address => members.push(Arc::clone(known)),
                known => {
                    let peer = Peer::named(entry.name.to_string(), *node, *address, &context);
                    // A container that restarts with another address keeps its port mapping.
                    peer.addresses.set_listed(known.and_then(|known| known.addresses.listed()));
                    members.push(Arc::new(peer));
                }
            }
        }
        members.sort_by_key(|peer| peer.node);
        members.dedup_by_key(|peer| peer.node);
        let peers = diallable(&members);
        let home = before.and_then(|before| before.home.clone());
        let has_modes = before.is_some_and(|before| before.has_modes && before.reply.record == reply.record);
        Ok(Some(View { record, has_modes, members, peers, context, home, reply }))
    }

    /// Gives a connection to a listed address to the member that has replied on it.
    pub fn adopt(&self, link: ClientConnection) {
        let Some(member) = find(&self.members, &link.node()) else { return };
        let address = link.address();
        member.adopt(link);
        for other in &self.members {
            if other.node != member.node && other.addresses.listed() == Some(address) {
                other.addresses.set_listed(None);
            }
        }
    }

    /// Returns a view with other peers, if members have gained or lost their only address.
    pub fn relisted(&self) -> Option<View> {
        if self.context.discover {
            return None;
        }
        let peers = diallable(&self.members);
        if peers.iter().map(|peer| peer.node).eq(self.peers.iter().map(|peer| peer.node)) {
            return None;
        }
        Some(View { peers, ..self.clone() })
    }

    /// Whether a node is in the home data centre. True for every node if there is no home.
    pub fn is_home(&self, node: &NodeId) -> bool {
        let dc = self.record.entry(node).map(|entry| &entry.dc);
        self.home.is_none() || dc == self.home.as_ref()
    }

    /// The data centres that have members.
    pub fn data_centres(&self) -> BTreeSet<&str> {
        self.record.roster.iter().map(|entry| entry.dc.as_str()).collect()
    }

    /// Warns the application if the home data centre has no member.
    pub fn check_home(&self) {
        if let Some(home) = &self.home {
            self.context.events.check_home(home.as_str(), &self.data_centres());
        }
    }

    /// Whether distance could explain a high latency: that of the client, or that between data centres.
    pub fn may_have_long_links(&self) -> bool {
        self.context.round_trip >= LONG_LINK_MIN
            || self.record.roster.iter().any(|entry| Some(&entry.dc) != self.home.as_ref())
    }

    /// Whether the keyspace is known to be linearizable. It may have been dropped and created again since.
    pub fn is_linearizable(&self, name: &KeyspaceName) -> bool {
        !self.record.linearizable.is_empty()
            && self.record.keyspace(name).is_some_and(|keyspace| self.record.is_linearizable(keyspace.id))
    }

    /// Whether the client has yet to learn if the keyspace is linearizable. Only a strict one can be.
    pub fn lacks_mode_of(&self, name: &KeyspaceName) -> bool {
        self.record
            .keyspace(name)
            .is_none_or(|keyspace| keyspace.quorum == QuorumKind::Strict && !self.has_modes)
    }

    pub fn peer(&self, node: &NodeId) -> Option<&Arc<Peer>> {
        find(&self.peers, node)
    }
}

fn find<'a>(sorted: &'a [Arc<Peer>], node: &NodeId) -> Option<&'a Arc<Peer>> {
    let at = sorted.binary_search_by_key(node, |peer| peer.node).ok()?;
    sorted.get(at)
}

fn diallable(members: &[Arc<Peer>]) -> Vec<Arc<Peer>> {
    members.iter().filter(|peer| !peer.addresses.is_empty()).cloned().collect()
}
