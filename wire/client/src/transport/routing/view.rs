//! The client's view of the cluster: the ring record, and a [`Peer`] for every member.
//!
//! A view is immutable. A newer view replaces it, and takes over the unchanged peers with their connections.

use crate::transport::peer::Peer;
use anser_model::ring::{BadRingRecord, DcName, Record};
use anser_model::{KeyspaceName, NodeId};
use anser_proto::client::RingReply;
use std::sync::Arc;

/// An immutable snapshot of the cluster.
#[derive(Clone)]
pub(crate) struct View {
    /// The ring, with the keyspace modes that the client has learned so far.
    pub record: Record,
    /// The members with a known address, sorted by node ID.
    pub peers: Vec<Arc<Peer>>,
    /// The preferred data centre: that of the first node in the profile.
    pub home: Option<DcName>,
    reply: RingReply,
}

impl View {
    /// Builds a view from `reply`. Returns `None` if the reply is unchanged, or older than `before`.
    pub fn update(before: Option<&View>, reply: RingReply) -> Result<Option<View>, BadRingRecord> {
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
        let mut peers: Vec<Arc<Peer>> = reply
            .addresses
            .iter()
            .filter(|(node, _)| record.entry(node).is_some())
            .map(|(node, address)| {
                let known = before.and_then(|before| before.peer(node));
                match known.filter(|known| known.address == *address) {
                    Some(known) => Arc::clone(known),
                    None => Arc::new(Peer::new(*node, *address)),
                }
            })
            .collect();
        peers.sort_by_key(|peer| peer.node);
        peers.dedup_by_key(|peer| peer.node);
        let home = before.and_then(|before| before.home.clone());
        Ok(Some(View { record, peers, home, reply }))
    }

    /// Whether a node is in the home data centre. True for every node if there is no home.
    pub fn is_home(&self, node: &NodeId) -> bool {
        let dc = self.record.entry(node).map(|entry| &entry.dc);
        self.home.is_none() || dc == self.home.as_ref()
    }

    /// Whether the keyspace is known to be linearizable. It may have been dropped and created again since.
    pub fn is_linearizable(&self, name: &KeyspaceName) -> bool {
        !self.record.linearizable.is_empty()
            && self.record.keyspace(name).is_some_and(|keyspace| self.record.is_linearizable(keyspace.id))
    }

    pub fn peer(&self, node: &NodeId) -> Option<&Arc<Peer>> {
        let at = self.peers.binary_search_by_key(node, |peer| peer.node).ok()?;
        self.peers.get(at)
    }
}
