//! The state of the choice of a site. The clients of one data centre share it, like the tasks of one SDK
//! client, so that its transitions meet concurrent requests.

use anser_model::ring::DcName;
use anser_model::{KeyspaceName, NodeId};
use anser_proto::drivers::site::{HomeQuery, SiteChoice, SiteRequest};
use std::collections::{BTreeMap, BTreeSet};

/// The state that the clients of one data centre share.
#[derive(Debug)]
pub(crate) struct SharedClient {
    pub home: DcName,
    pub keyspaces: BTreeMap<KeyspaceName, KeyspaceSite>,
    /// The nodes at which an attempt has failed since their last reply.
    pub silent: BTreeSet<usize>,
    /// The queries of the current round by sequence number, each with the nodes that have confirmed it.
    pub queries: BTreeMap<u64, (HomeQuery, Vec<NodeId>)>,
    pub last_seq: u64,
}

impl SharedClient {
    pub fn new(home: DcName) -> SharedClient {
        SharedClient {
            home,
            keyspaces: BTreeMap::new(),
            silent: BTreeSet::new(),
            queries: BTreeMap::new(),
            last_seq: 0,
        }
    }
}

/// The choice of one keyspace, and the writes that it must keep readable.
#[derive(Debug, Default)]
pub(crate) struct KeyspaceSite {
    pub choice: SiteChoice,
    pub failovers: u64,
    /// By slot, the latest writes that have completed since the last failover.
    pub own_writes: BTreeMap<usize, Vec<usize>>,
}

/// An operation that depends on the serving site.
#[derive(Debug)]
pub(crate) struct SiteOperation {
    pub slot: usize,
    pub request: SiteRequest,
    /// The index among the candidates, and the node, of the latest attempt.
    pub candidate: usize,
    pub node: usize,
    /// The number of failovers before the operation.
    pub failovers: u64,
    /// The writes that a read must reflect.
    pub own_writes: Vec<usize>,
    /// Whether the operation has succeeded under the conditions of I-235.
    pub is_guaranteed: bool,
    pub write: Option<usize>,
    pub copy_to: Option<DcName>,
}
