//! Logs why the pins of snapshots end early. The disk reports their gauges.

use anser_machine::PinEnd;
use anser_quic::LogLimiter;

#[derive(Default)]
pub(super) struct PinLog(LogLimiter<&'static str>);

impl PinLog {
    pub fn on_ended(&self, shard: u32, cause: PinEnd) {
        let reason = match cause {
            PinEnd::Released => return,
            PinEnd::HoldExpired => "its coordinator did not resume the writes in time",
            PinEnd::HoldOverflowed => "too many writes waited for the cut; back up at a quieter time",
            PinEnd::ReplicaChanged => "a replica set changed during the cut",
            PinEnd::LeaseExpired => "its backup stopped renewing it, and has probably been killed",
            PinEnd::LowDiskSpace => "the disk is short of space or not writable; free or add disk space",
            PinEnd::Corruption => "the shard found corrupt or unreadable data",
            PinEnd::TableDropped => "a compaction had just replaced one of its SSTables",
            PinEnd::ShardStopped => "the shard stopped",
        };
        if let Some(suppressed) = self.0.admit(reason) {
            tracing::warn!(shard, suppressed, "the pin of a backup's snapshot ended early: {reason}");
        }
    }
}
