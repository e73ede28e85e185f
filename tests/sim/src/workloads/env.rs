//! The environment of a workload. Deliberately absent: the nodes, the event queue and other clients.

use crate::clients::Client;
use crate::cluster::Cluster;
use crate::kernel::true_wall_ms;
use crate::network::Network;
use crate::oracle::Oracle;
use crate::profile::Profile;
use crate::recorder::Recorder;
use anser_model::{Hlc, RequestId};

/// One client, and the parts of the cluster that its workload borrows.
pub(super) struct Env<'a> {
    pub number: usize,
    pub client: &'a mut Client,
    pub oracle: &'a mut Oracle,
    pub recorder: &'a mut Recorder,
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
        let wall_ms = true_wall_ms(self.recorder.now());
        let client = &mut *self.client;
        client.writes += 1;
        client.clock = client.clock.tick(wall_ms.saturating_add_signed(client.offset_ms));
        (RequestId { writer: client.writer, seq: client.writes }, client.clock)
    }
}
