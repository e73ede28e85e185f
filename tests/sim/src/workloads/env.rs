//! The environment of a workload. Deliberately absent: the nodes, the event queue and other clients.

use crate::callers::Callers;
use crate::clients::Client;
use crate::cluster::Cluster;
use crate::network::Network;
use crate::oracle::Oracle;
use crate::profile::Profile;
use crate::recorder::Recorder;
use anser_model::{Hlc, RequestId};
use std::time::Duration;

/// One client, and the parts of the cluster that its workload borrows.
pub(super) struct Env<'a> {
    pub number: usize,
    pub client: &'a mut Client,
    pub oracle: &'a mut Oracle,
    pub recorder: &'a mut Recorder,
    pub callers: &'a Callers,
    pub network: &'a Network,
    pub profile: &'a Profile,
    /// Whether the fault phase has ended.
    pub is_healed: bool,
}

impl Env<'_> {
    /// The environment of the client with this number.
    pub fn of(cluster: &mut Cluster, number: usize) -> Env<'_> {
        Env {
            number,
            client: cluster.clients.iter_mut().chain(&mut cluster.readers).nth(number).expect("a client"),
            oracle: &mut cluster.oracle,
            recorder: &mut cluster.recorder,
            callers: &cluster.callers,
            network: &cluster.network,
            profile: &cluster.profile,
            is_healed: cluster.is_healed,
        }
    }

    /// Appends a line about this client to the event log.
    pub fn log(&mut self, line: impl FnOnce() -> String) {
        self.recorder.log(|| format!("client {}: {}", self.number, line()));
    }

    /// Draws a client's next request ID and timestamp.
    pub fn stamp(&mut self) -> (RequestId, Hlc) {
        let clocks = &mut self.client.clocks;
        clocks.issued = clocks.sdk.stamp(clocks.read(self.recorder.now()));
        self.next_identity()
    }

    /// Replaces the refused timestamp of the request in flight. `node_ms` is the time in the refusal. Returns
    /// the time until nodes will accept the new one.
    pub fn restamp(&mut self, node_ms: Option<u64>) -> Duration {
        let clocks = &mut self.client.clocks;
        let now = clocks.read(self.recorder.now());
        let (issued, delay) = clocks.sdk.reissue(clocks.issued.hlc, node_ms, now);
        clocks.issued = issued;
        delay
    }

    /// Draws a request ID for the client's latest timestamp.
    pub fn next_identity(&mut self) -> (RequestId, Hlc) {
        let client = &mut *self.client;
        client.writes += 1;
        self.oracle.types.clocks.note_client(client.clocks.time_ms(self.recorder.now()));
        (RequestId { writer: client.writer, seq: client.writes }, client.clocks.issued.hlc)
    }
}
