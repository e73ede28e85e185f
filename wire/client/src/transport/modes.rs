//! Asks a node which keyspaces of a ring record are linearizable, are grouped, or have a feed or options.

use crate::transport::peer::Peer;
use crate::transport::shared::ClientCore;
use anser_model::RingVersion;
use anser_model::ring::{Keyspace, QuorumKind, Record};
use anser_proto::client::{ClientRequest, Outcome};
use anser_proto::drivers::retry::Attempt;
use anser_proto::{Capability, Role};
use std::sync::Arc;
use std::time::Duration;

/// Whether a record has a keyspace that could be linearizable or grouped, but is not marked as such.
pub(crate) fn may_lack_modes(record: &Record) -> bool {
    may_lack_linearizable(record) || may_lack_grouped(record)
}

/// The first keyspace, `default`, is never grouped.
fn may_lack_grouped(record: &Record) -> bool {
    record.keyspaces.iter().skip(1).any(|keyspace| !record.is_grouped(keyspace.id))
}

fn may_lack_linearizable(record: &Record) -> bool {
    let is_open =
        |keyspace: &Keyspace| keyspace.quorum == QuorumKind::Strict && !record.is_linearizable(keyspace.id);
    record.keyspaces.iter().any(is_open)
}

/// Adds the modes, which records for clients omit. `peer` must have sent the record, so that it knows all its
/// keyspaces. Returns `None` if the node does not reply.
pub(crate) async fn with_modes(
    shared: &ClientCore,
    peer: &Arc<Peer>,
    mut record: Record,
    timeout: Duration,
) -> Option<Record> {
    if may_lack_grouped(&record) {
        let reply = shared.send(peer, Role::Membership, ClientRequest::DescribeGroups, timeout).await;
        let Attempt::Done(Outcome::Groups(grouped)) = reply else { return None };
        let ids = record.keyspaces.iter().map(|keyspace| keyspace.id);
        record.grouped.extend(ids.filter(|id| grouped.contains(id)));
    }
    if !may_lack_linearizable(&record) {
        return Some(record);
    }
    let reply = shared.send(peer, Role::Membership, ClientRequest::DescribeModes, timeout).await;
    let Attempt::Done(Outcome::Modes(linearizable)) = reply else { return None };
    let ids = record.keyspaces.iter().map(|keyspace| keyspace.id);
    record.linearizable.extend(ids.filter(|id| linearizable.iter().any(|(listed, _)| listed == id)));
    Some(record)
}

/// Like [`with_modes`], but also adds the feeds and the options, which routing does not need.
pub(crate) async fn with_settings(
    shared: &ClientCore,
    peer: &Arc<Peer>,
    mut record: Record,
    timeout: Duration,
) -> Option<Record> {
    // The genesis has neither.
    if record.ring_version > RingVersion(1) {
        let reply = shared.send(peer, Role::Membership, ClientRequest::DescribeFeeds, timeout).await;
        let Attempt::Done(Outcome::FeedRetentions(feeds)) = reply else { return None };
        record.feeds = feeds.into_iter().filter(|(id, _)| record.keyspace_by_id(*id).is_some()).collect();
        // An older node could not decode the request, and its cluster has no options.
        if peer.version(&shared.endpoint).await?.supports(Capability::KeyspaceOptions) {
            let reply = shared.send(peer, Role::Membership, ClientRequest::DescribeOptions, timeout).await;
            let Attempt::Done(Outcome::Options(options)) = reply else { return None };
            record.options =
                options.into_iter().filter(|(id, _)| record.keyspace_by_id(*id).is_some()).collect();
        }
    }
    with_modes(shared, peer, record, timeout).await
}
