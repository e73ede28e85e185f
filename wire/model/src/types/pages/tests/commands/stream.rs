//! Random commands on a stream, with few IDs, groups and consumers.

use super::*;

impl Random {
    pub(super) fn on_stream(&mut self) -> StreamCommand {
        match self.below(40) {
            0..12 => {
                let given = self.stream_id();
                let generated = NewStreamId::Generated;
                StreamCommand::Add {
                    id: self.pick(&[generated, generated, NewStreamId::InMs(4), NewStreamId::Exact(given)]),
                    fields: vec![(self.name(), self.name())],
                    creates_key: self.below(4) > 0,
                    trim: (self.below(8) == 0).then(|| self.stream_trim()),
                }
            }
            12 => StreamCommand::Trim(self.stream_trim()),
            13 => StreamCommand::Delete(self.several(Random::stream_id)),
            14 => StreamCommand::Range {
                first: self.stream_id(),
                last: self.stream_id(),
                from: self.end(),
                count: self.stream_count(),
            },
            15 => StreamCommand::Read { after: self.stream_id(), count: self.stream_count() },
            16 => StreamCommand::SetId {
                last_id: self.stream_id(),
                entries_added: self.limit(),
                max_deleted_id: self.stream_id(),
            },
            17 => StreamCommand::Info { full: self.limit() },
            18 => StreamCommand::Groups,
            19 => StreamCommand::LastEntryId,
            _ => self.on_group().on(self.pick(&["g", "g", "g", ""]).into()),
        }
    }

    fn on_group(&mut self) -> GroupCommand {
        let consumer = Bytes::from(self.pick(&["", "b", "aa"]));
        let claimant =
            Claimant { consumer: consumer.clone(), idle_ms_min: self.below(3), ids_only: self.below(2) == 0 };
        let id = self.stream_id();
        let first = self.pick(&[StreamId::MIN, id]);
        let count = self.stream_count();
        match self.below(30) {
            0..4 => GroupCommand::Create {
                after: self.pick(&[None, Some(first)]),
                entries_read: None,
                creates_key: true,
            },
            4 => GroupCommand::SetId { after: Some(first), entries_read: self.limit() },
            5 => GroupCommand::Destroy,
            6 => GroupCommand::CreateConsumer(consumer),
            7 => GroupCommand::DeleteConsumer(consumer),
            8..15 => GroupCommand::ReadNew { consumer, count, needs_ack: self.below(5) > 0 },
            15..17 => GroupCommand::ReadPending { consumer, after: first, count },
            17..20 => GroupCommand::Acknowledge(self.several(Random::stream_id)),
            20..22 => {
                let options =
                    ClaimOptions { forces: self.below(2) == 0, last_id: first, ..ClaimOptions::default() };
                GroupCommand::Claim { claimant, ids: self.several(Random::stream_id), options }
            }
            22..25 => GroupCommand::AutoClaim { claimant, first, count },
            25..27 => {
                let consumer = (self.below(2) == 0).then_some(consumer);
                GroupCommand::Pending {
                    first,
                    last: self.stream_id(),
                    count,
                    idle_ms_min: self.below(2),
                    consumer,
                }
            }
            27 => GroupCommand::PendingSummary,
            28 => GroupCommand::Undelivered,
            _ => GroupCommand::Consumers,
        }
    }

    fn stream_id(&mut self) -> StreamId {
        StreamId { ms: self.pick(&[0, 4, 4, 4, 4]), seq: self.below(50) }
    }

    fn stream_count(&mut self) -> u64 {
        self.limit().unwrap_or(1)
    }

    fn stream_trim(&mut self) -> StreamTrim {
        let thresholds = [TrimThreshold::MaxLength(self.below(30)), TrimThreshold::MinId(self.stream_id())];
        StreamTrim { keep: self.pick(&thresholds), approximate_limit: self.limit() }
    }
}
