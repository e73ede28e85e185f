//! Persists the peers' addresses and directory histories, which share one slot. Writes are batched.

use crate::context::{Context, Timer};
use crate::slots::{PeersSlot, encode};
use crate::stale_directory::PeerDirectories;
use crate::swim::Swim;
use anser_machine::SlotName;
use anser_model::NodeId;
use anser_proto::Tick;
use core::net::SocketAddr;

/// The delay between a change and its write, during which further changes accumulate.
const SAVE_DELAY_MS: u64 = 1000;
/// The minimum interval between scheduled writes.
const SAVE_GAP_MS: u64 = 5000;

#[derive(Debug, Default)]
pub(crate) struct PeerStore {
    save_at: Option<Tick>,
    not_before: Tick,
    saves_in_flight: u32,
}

impl PeerStore {
    pub fn is_saving(&self) -> bool {
        self.saves_in_flight > 0
    }

    /// Schedules a write if there are unsaved changes.
    pub fn schedule(&mut self, cx: &Context, swim: &Swim, directories: &PeerDirectories) {
        if (swim.peers().has_unsaved_addresses() || directories.is_unsaved()) && !cx.local.disk_failed {
            self.save_at.get_or_insert(cx.now.plus_ms(SAVE_DELAY_MS).max(self.not_before));
        }
    }

    /// Writes the slot now. `extra` adds addresses of nodes that are not in the peer table yet.
    pub fn save(
        &mut self,
        cx: &mut Context,
        swim: &mut Swim,
        directories: &mut PeerDirectories,
        extra: &[(NodeId, SocketAddr)],
    ) {
        let mut addresses = swim.take_addresses();
        addresses.extend(extra.iter().filter(|(node, _)| swim.peers().get(node).is_none()));
        self.saves_in_flight += 1;
        cx.save(SlotName::Peers, encode(&PeersSlot { addresses, directories: directories.begin_save() }));
    }

    pub fn on_saved(&mut self, directories: &mut PeerDirectories) {
        self.saves_in_flight = self.saves_in_flight.saturating_sub(1);
        if !self.is_saving() {
            directories.on_saved();
        }
    }

    pub fn next_timer(&self) -> Option<Timer> {
        self.save_at.map(|at| (at, "save peers"))
    }

    pub fn on_timeout(&mut self, cx: &mut Context, swim: &mut Swim, directories: &mut PeerDirectories) {
        if self.save_at.take_if(|at| *at <= cx.now).is_some() {
            self.not_before = cx.now.plus_ms(SAVE_GAP_MS);
            self.save(cx, swim, directories, &[]);
        }
    }
}
