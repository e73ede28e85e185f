//! Merged types: the shard as an executor, and states with cells in every other mechanism.

mod durability;
mod execution;
mod remote_mints;
mod tombstone_gc;
mod writers;

use super::*;
use anser_model::state::ExecutingReplica;
use anser_model::types::operation::{Command, Expiry, KeyCommand, Reply, SetCommand};
use anser_proto::types::update::{Applied, ApplyCommands, Batch};

/// A shard with this ring, recovered from `disk`.
fn started(config: ReplicaConfig, disk: FakeDisk, ring: Record) -> Bench {
    let mut bench = Bench::with_ring(config, disk, ring);
    bench.serve_disk();
    bench
}

/// An intact, empty replica of three.
fn empty() -> Bench {
    started(config(1), FakeDisk::default(), ring())
}

fn items(members: &[&str]) -> Vec<Bytes> {
    members.iter().map(|member| Bytes::copy_from_slice(member.as_bytes())).collect()
}

fn add(members: &[&str]) -> Command {
    Command::Set(SetCommand::Add(items(members)))
}

fn remove(members: &[&str]) -> Command {
    Command::Set(SetCommand::Remove(items(members)))
}

fn expire_in(ms: u64) -> Command {
    let (presence, comparison) = Default::default();
    Command::Key(KeyCommand::Expire { expiry: Expiry::AfterMs(ms), presence, comparison })
}

/// The members of the set in a state.
fn members(state: &KeyState) -> Vec<Bytes> {
    match state.read(&[Command::Set(SetCommand::Members)], WALL_MS, 0).remove(0) {
        Reply::Items(members) => members,
        other => panic!("{other:?}"),
    }
}

/// The result of executing commands on `state` at node 2.
fn updated_elsewhere(mut state: KeyState, commands: &[Command]) -> KeyState {
    let executor = ExecutingReplica {
        writer: 2,
        author: actor(2, 77),
        counter: state.context().get(&actor(2, 77)),
        now_ms: WALL_MS,
        clock: Hlc::from_ms(WALL_MS),
        floor: Hlc::default(),
        default_ttl_ms: None,
        value_bytes_max: usize::MAX,
    };
    state.update(&executor, [commands]);
    state
}

fn decoded(state: &[u8]) -> KeyState {
    KeyState::decode(state).unwrap()
}

fn applied(answers: &[Answer]) -> Applied {
    match answers {
        [(_, Body::Replicated(ReplicaReply::Applied(applied)))] => (**applied).clone(),
        other => panic!("not applied: {other:?}"),
    }
}

impl Bench {
    /// A batch with one request per command.
    fn batch(&self, name: &str, commands: &[Command]) -> ApplyCommands {
        ApplyCommands {
            place: self.place(&key(name)),
            key: key(name),
            learned: None,
            clock: Hlc::from_ms(self.now.wall_ms),
            default_ttl_ms: None,
            value_bytes_max: 1 << 20,
            batch: Batch::Requests(commands.iter().map(|command| vec![command.clone()]).collect()),
        }
    }

    /// Sends a batch as the node's coordinator, and returns the immediate replies.
    fn submit(&mut self, request: ApplyCommands) -> Vec<Answer> {
        self.ask(Header::default(), ReplicaRequest::ApplyCommands(Box::new(request))).1
    }

    /// Executes a batch, and makes it durable.
    fn execute(&mut self, request: ApplyCommands) -> Applied {
        applied(&[self.submit(request), self.serve_disk(), self.sync()].concat())
    }

    fn update(&mut self, name: &str, commands: &[Command]) -> KeyState {
        decoded(&self.execute(self.batch(name, commands)).state)
    }

    fn state_of(&mut self, name: &str) -> KeyState {
        let place = self.place(&key(name));
        let key = key(name);
        let (_, immediate) =
            self.ask(Header::default(), ReplicaRequest::ReadState { place, key, want: ReadMode::Full });
        match &[immediate, self.serve_disk(), self.sync()].concat()[..] {
            [(_, Body::Replicated(ReplicaReply::State { state, .. }))] => decoded(state),
            other => panic!("{other:?}"),
        }
    }

    /// The shard's writer ID in the partition of a key.
    fn writer(&self, name: &str) -> Option<u64> {
        self.replica.shard.status.writers.get(self.place(&key(name)).partition)
    }

    fn after_power_cut(mut self) -> Bench {
        self.disk.crash();
        let config = ReplicaConfig { limits: self.replica.shard.config.limits, ..config(100) };
        started(config, self.disk, Record::clone(&self.ring))
    }
}
