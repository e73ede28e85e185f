//! The experiments on ring changes: the traffic of a small change, and of a complete join.

use super::cluster::ScaleCluster;
use super::statistics::ThreadTime;
use anser_model::KeyspaceName;
use anser_model::ring::{Change, ChangeId, MemberChange, MemberChanges, Properties, RosterEntry};
use anser_proto::admin::{AdminReply, AdminRequest};

/// The longest wait for each stage of a change.
const STAGE_MS_MAX: u64 = 120_000;
/// The time for copies of the last record that are still on their way.
const TAIL_MS: u64 = 1000;

/// The cost of a change. It includes the gossip in that time, but not the transfer of data.
#[derive(Debug)]
pub struct Cost {
    pub records: u64,
    /// The largest of these records.
    pub record_bytes_max: usize,
    /// Until every member has the last record.
    pub seconds: f64,
    pub cluster_bytes: u64,
    pub busiest_bytes: u64,
    /// Per node and record.
    pub cpu_ms: Option<f64>,
}

pub fn create_keyspace(cluster: &mut ScaleCluster) -> Cost {
    let name = KeyspaceName::new("orders").unwrap();
    measure(cluster, Change::CreateKeyspace { name, properties: Properties::default() }, |_| {})
}

/// Adds the node that is not a member yet, in the steps of `anser join`.
pub fn join(cluster: &mut ScaleCluster) -> Cost {
    let joiner = cluster.running().len();
    let addresses = cluster.addresses();
    cluster.boot(joiner);
    let RosterEntry { member, name, dc, zone, weight, .. } = cluster.entry(joiner).clone();
    let changes = vec![(name, MemberChange::Join { member, dc, zone, weight })];
    let change = Change::Members(MemberChanges { changes, since: None, fewer_replicas: false });
    cluster.run_ms(100);
    let cost = measure(cluster, change, |cluster| cluster.ask(joiner, AdminRequest::Introduce { addresses }));
    cluster.settle();
    cost
}

/// Requests a change, and runs until every member has the record in which the ring has reached its target.
fn measure(cluster: &mut ScaleCluster, change: Change, on_decided: impl FnOnce(&mut ScaleCluster)) -> Cost {
    let started = ThreadTime::now();
    let started_us = cluster.now_us();
    let before = cluster.record(0).unwrap().ring_version;
    cluster.network.sent_bytes.fill(0);
    cluster.replies.clear();
    cluster.ask(0, AdminRequest::ChangeRing { id: ChangeId(before.0), change });
    cluster.run_until(STAGE_MS_MAX, |cluster| !cluster.replies.is_empty());
    assert!(matches!(cluster.replies[..], [AdminReply::Changed { .. }]), "{:?}", cluster.replies);
    on_decided(cluster);
    let mut last = before;
    let mut record_bytes_max = 0_usize;
    let is_complete = cluster.run_until(STAGE_MS_MAX, |cluster| {
        let record = cluster.record(0).unwrap();
        if record.ring_version > last {
            last = record.ring_version;
            record_bytes_max = record_bytes_max.max(record.encode().len());
        }
        record.target.is_none() && cluster.all_have(last)
    });
    assert!(is_complete, "the change is stuck at ring version {}", last.0);
    let seconds = (cluster.now_us() - started_us) as f64 / 1e6;
    cluster.run_ms(TAIL_MS);
    let records = last.0 - before.0;
    let sent = &cluster.network.sent_bytes;
    Cost {
        records,
        record_bytes_max,
        seconds,
        cluster_bytes: sent.iter().sum(),
        busiest_bytes: sent.iter().copied().max().unwrap(),
        cpu_ms: started.elapsed_us().map(|us| us / 1000.0 / records as f64 / cluster.running().len() as f64),
    }
}
