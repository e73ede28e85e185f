//! A node serves exactly the senders that the committed changes in its ring record allow, and one operator
//! always remains.
//!
//! Expected permissions come from replaying the operators' requests, not from the record's access list.

use anser_model::ring::{AccessAction, Change, Permission, Record, Rights};
use anser_model::{KeyspaceName, NodeId};
use anser_proto::Body;
use anser_proto::client::ClientRequest;

/// The names in the operators' certificates.
pub(crate) const OPERATORS: [&str; 2] = ["alice", "bob"];

fn expected_permission(history: &[&Change], name: &str, keyspace: &KeyspaceName) -> Permission {
    let mut is_listed = false;
    let mut granted = Permission::None;
    for change in history {
        if let Change::Access(change) = change
            && change.name.as_str() == name
        {
            match &change.action {
                AccessAction::Grant(target, permission) if target == keyspace => granted = *permission,
                AccessAction::Restore(Rights::Granted(saved)) if !is_listed => {
                    granted = saved.get(keyspace).copied().unwrap_or(Permission::None);
                }
                AccessAction::Grant(..) | AccessAction::Restore(Rights::Granted(_)) => {}
                AccessAction::Revoke | AccessAction::Reset | AccessAction::Restore(_) => {
                    granted = Permission::None;
                }
            }
            is_listed = change.action != AccessAction::Reset;
        }
    }
    if is_listed { granted } else { Permission::Write }
}

/// Checks a node's decision on a client request. `history` holds the access changes in the node's ring
/// record.
pub(crate) fn check_client(
    history: &[&Change],
    name: &str,
    body: &Body,
    is_allowed: bool,
) -> Result<(), String> {
    let (keyspace, needed) = match body {
        Body::Client(ClientRequest::Put(put)) => (&put.keyspace, Permission::Write),
        Body::Client(ClientRequest::Get(get)) => (&get.keyspace, Permission::Read),
        Body::Client(ClientRequest::Scan(scan)) => (&scan.keyspace, Permission::Read),
        Body::Client(ClientRequest::ScanGroups(page)) => (&page.scan.keyspace, Permission::Read),
        Body::Client(ClientRequest::ScanRange(range)) => (&range.keyspace, Permission::Read),
        Body::Client(ClientRequest::Wait(wait)) => (&wait.keyspace, Permission::Read),
        Body::Client(ClientRequest::Follow(follow)) => (&follow.wait.keyspace, Permission::Read),
        _ => return Ok(()),
    };
    let expected = expected_permission(history, name, keyspace);
    if is_allowed == (expected >= needed) {
        return Ok(());
    }
    Err(format!("{name} has {expected:?} in {keyspace} and needs {needed:?}; allowed: {is_allowed}"))
}

/// Checks a node's decision on a peer's message: members may send anything that their actors produce, other
/// nodes only gossip.
pub(crate) fn check_node(
    record: &Record,
    sender: &NodeId,
    body: &Body,
    is_allowed: bool,
) -> Result<(), String> {
    let is_member = record.entry(sender).is_some();
    if is_allowed == (is_member || matches!(body, Body::Gossip(_))) {
        return Ok(());
    }
    Err(format!("{} from node {}; member: {is_member}, allowed: {is_allowed}", body.name(), sender.short()))
}

/// Checks an adopted record.
pub(crate) fn check_record(record: &Record) -> Result<(), String> {
    if OPERATORS.iter().all(|name| record.access.is_revoked(name)) {
        return Err(format!("ring version {} revokes every operator", record.ring_version.0));
    }
    Ok(())
}
