//! The random commands of producers, readers and consumers, for both requests and calls.

use crate::oracle::ledgers::CallHistory;
use crate::oracle::streams::{QUEUE_VALUE_BYTES, STREAMS, StreamPlan};
use crate::rng::SimRng;
use anser_model::types::operation::{
    ClaimOptions, Claimant, Command, End, GroupCommand, KeyCommand, NewStreamId, StreamCommand, StreamId,
    StreamReply, StreamTrim, TrimThreshold,
};
use bytes::Bytes;

const GROUPS: [&str; 2] = ["g", "gg"];
const CONSUMERS: [&str; 2] = ["c", "cc"];
/// Commands name the IDs in the replies to this many of the latest calls.
const RECENT_CALLS: usize = 40;
/// The least idle times of claims: none, about the delay of a commit, and that of a stalled consumer.
const IDLE_MS: [u64; 4] = [0, 5, 60, 400];

/// Draws the commands of the call that follows `calls`.
pub(crate) fn random_plan(stream: usize, calls: &[CallHistory], rng: &mut SimRng) -> StreamPlan {
    let is_write = rng.below(4) != 0;
    let steps = rng.between(1, 3);
    let mut draw = StreamDraw { rng, length_max: STREAMS[stream].1, recent: recent_ids(stream, calls) };
    let mut commands = Vec::new();
    for _ in 0..steps {
        if is_write && draw.rng.below(6) != 0 {
            commands.extend(draw.writes());
        } else {
            commands.push(Command::from(draw.read()));
        }
    }
    StreamPlan { stream, commands, is_write }
}

/// Draws a request on the queue: a lone delivery, or an addition whose trim may delete delivered entries.
pub(crate) fn random_queue_request(rng: &mut SimRng) -> Vec<Command> {
    let on_group = |command: GroupCommand| Command::from(command.on(Bytes::from(GROUPS[0])));
    if rng.below(2) == 0 {
        let consumer = Bytes::from(CONSUMERS[0]);
        return vec![on_group(GroupCommand::ReadNew { consumer, count: 2, needs_ack: false })];
    }
    let create = GroupCommand::Create { after: Some(StreamId::MIN), entries_read: None, creates_key: true };
    let value: Bytes = rng.u64().to_le_bytes().into_iter().cycle().take(QUEUE_VALUE_BYTES).collect();
    let fields = vec![(Bytes::from("f"), value)];
    let trim =
        Some(StreamTrim { keep: TrimThreshold::MaxLength(rng.between(1, 6)), approximate_limit: None });
    let add = StreamCommand::Add { id: NewStreamId::Generated, fields, creates_key: true, trim };
    vec![on_group(create), Command::from(add)]
}

/// Reads all entries, and all pending entries with and without their index. As a write, it ends the chain of
/// markers.
pub(crate) fn final_plan(stream: usize) -> StreamPlan {
    let all = StreamCommand::Read { after: StreamId::MIN, count: u64::MAX };
    let mut commands = vec![all, StreamCommand::Length, StreamCommand::LastId];
    for group in GROUPS {
        for owner in CONSUMERS.map(Some).into_iter().chain([None]) {
            commands.push(pending(owner.map(Bytes::from), u64::MAX, 0).on(Bytes::from(group)));
        }
    }
    StreamPlan { stream, commands: commands.into_iter().map(Command::from).collect(), is_write: true }
}

fn pending(consumer: Option<Bytes>, count: u64, idle_ms_min: u64) -> GroupCommand {
    GroupCommand::Pending { first: StreamId::MIN, last: StreamId::MAX, count, idle_ms_min, consumer }
}

fn recent_ids(stream: usize, calls: &[CallHistory]) -> Vec<StreamId> {
    let uses = calls.iter().rev().take(RECENT_CALLS).flat_map(|call| &call.streams);
    let mut ids = Vec::new();
    for reply in uses.filter(|used| used.stream == stream).flat_map(|used| used.stream_replies()) {
        match reply {
            StreamReply::Id(id) => ids.push(*id),
            StreamReply::Entries(entries) | StreamReply::Claimed { entries, .. } => {
                ids.extend(entries.iter().map(|entry| entry.id));
            }
            StreamReply::Pending { pending, .. } => ids.extend(pending.iter().map(|entry| entry.id)),
            _ => {}
        }
    }
    ids
}

struct StreamDraw<'a> {
    rng: &'a mut SimRng,
    length_max: u64,
    recent: Vec<StreamId>,
}

impl StreamDraw<'_> {
    fn writes(&mut self) -> Vec<Command> {
        // A paged stream starts again unpaged, and a shorter one does so more often.
        if self.rng.below(15 * self.length_max) == 0 {
            return vec![Command::Key(KeyCommand::Delete)];
        }
        let group = self.name(&GROUPS);
        let commands = match self.rng.below(100) {
            0..36 => vec![self.add()],
            36..39 => vec![StreamCommand::Trim(self.trim())],
            39..42 => vec![StreamCommand::Delete(vec![self.id(), self.id()])],
            // Like a worker that starts.
            42..54 => {
                let after = [Some(StreamId::MIN), None][self.rng.index(2)];
                let create = GroupCommand::Create { after, entries_read: None, creates_key: true };
                vec![create.on(group.clone()), self.read_new().on(group)]
            }
            _ => vec![self.consume().on(group)],
        };
        commands.into_iter().map(Command::from).collect()
    }

    fn add(&mut self) -> StreamCommand {
        let known = self.id();
        let id = match self.rng.below(10) {
            // Most of these are too small.
            0 => NewStreamId::Exact(StreamId { ms: known.ms, seq: known.seq + 1 }),
            _ => NewStreamId::Generated,
        };
        let value = Bytes::copy_from_slice(&self.rng.u64().to_le_bytes());
        let trim = if self.rng.below(2) == 0 { Some(self.trim()) } else { None };
        StreamCommand::Add { id, fields: vec![(Bytes::from("f"), value)], creates_key: true, trim }
    }

    fn trim(&mut self) -> StreamTrim {
        let keep = match self.rng.below(self.length_max) {
            0 => TrimThreshold::MinId(self.id()),
            _ => TrimThreshold::MaxLength(self.rng.between(self.length_max / 3, self.length_max)),
        };
        StreamTrim { keep, approximate_limit: None }
    }

    fn read_new(&mut self) -> GroupCommand {
        let needs_ack = self.rng.below(8) != 0;
        GroupCommand::ReadNew { consumer: self.name(&CONSUMERS), count: self.count(), needs_ack }
    }

    fn consume(&mut self) -> GroupCommand {
        let consumer = self.name(&CONSUMERS);
        match self.rng.below(100) {
            0 => GroupCommand::Destroy,
            1..4 => GroupCommand::DeleteConsumer(consumer),
            4..30 => self.read_new(),
            30..40 => GroupCommand::ReadPending { consumer, after: self.position(), count: self.count() },
            40..50 => {
                let claimant = self.claimant(consumer);
                GroupCommand::Claim { claimant, ids: self.ids(), options: ClaimOptions::default() }
            }
            50..66 => {
                let claimant = self.claimant(consumer);
                GroupCommand::AutoClaim { claimant, first: self.position(), count: self.count() }
            }
            _ => GroupCommand::Acknowledge(self.ids()),
        }
    }

    fn read(&mut self) -> StreamCommand {
        let group = self.name(&GROUPS);
        let count = 2 * self.count();
        match self.rng.below(10) {
            0 => StreamCommand::Length,
            1 => StreamCommand::LastId,
            2 | 3 => StreamCommand::Read { after: self.position(), count },
            4 | 5 => {
                let from = [End::Front, End::Back][self.rng.index(2)];
                StreamCommand::Range { first: self.position(), last: self.id(), from, count }
            }
            6 => GroupCommand::Undelivered.on(group),
            7 => pending(Some(self.name(&CONSUMERS)), count, 0).on(group),
            _ => pending(None, count, self.idle_ms()).on(group),
        }
    }

    fn claimant(&mut self, consumer: Bytes) -> Claimant {
        Claimant { consumer, idle_ms_min: self.idle_ms(), ids_only: self.rng.below(4) == 0 }
    }

    fn idle_ms(&mut self) -> u64 {
        IDLE_MS[self.rng.index(IDLE_MS.len())]
    }

    fn name(&mut self, names: &[&'static str]) -> Bytes {
        Bytes::from(names[self.rng.index(names.len())])
    }

    fn count(&mut self) -> u64 {
        self.rng.between(1, 4)
    }

    fn id(&mut self) -> StreamId {
        self.recent.get(self.rng.index(self.recent.len())).copied().unwrap_or_default()
    }

    /// They may repeat.
    fn ids(&mut self) -> Vec<StreamId> {
        (0..2 * self.count()).map(|_| self.id()).collect()
    }

    fn position(&mut self) -> StreamId {
        if self.rng.below(2) == 0 { StreamId::MIN } else { self.id() }
    }
}
