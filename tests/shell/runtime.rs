//! The interface through which the simulated cluster drives either runtime: the reference model or the host.

use anser_host::{Factory, HostConfig};
use anser_machine::{Count, DiskRequest, Fact, Feedback, Now};
use anser_model::NodeId;
use anser_proto::{Body, Envelope, Refusal, Role, Tick};
use std::fmt;

/// The initial monotonic time. Not zero, so that earlier times can be represented.
const TICK_START_MS: u64 = 10_000;
/// The initial wall-clock time, in milliseconds since the Unix epoch.
const WALL_START_MS: u64 = 1_700_000_000_000;

/// A node index, and the index of an actor within that node.
pub type ActorId = (usize, usize);

/// The clock readings at `ms` milliseconds of virtual time.
pub fn now_at(ms: u64) -> Now {
    Now { tick: Tick((TICK_START_MS + ms) * 1000), wall_ms: WALL_START_MS + ms }
}

/// The first millisecond of virtual time at or after `tick`.
pub fn ms_of(tick: Tick) -> u64 {
    tick.0.div_ceil(1000).saturating_sub(TICK_START_MS)
}

/// The input that an actor receives in one call.
#[derive(Clone, Debug)]
pub enum Input {
    /// Messages.
    Deliver(Vec<Envelope>),
    /// Disk feedback for the given generation.
    Feed(u32, Vec<Feedback>),
    /// A fact.
    Tell(Fact),
}

/// An effect emitted by an actor.
#[allow(clippy::large_enum_variant, reason = "most are envelopes")]
#[derive(Clone)]
pub enum Output {
    Publish(Fact),
    Count(Count),
    /// A disk request, with the generation that issued it.
    Disk(u32, DiskRequest),
    Send(Envelope),
}

impl Output {
    /// The effect's kind, and a message's receiver. The host batches a drain's effects by those, so it
    /// preserves order only within such a batch.
    pub fn kind(&self) -> (u8, Option<(NodeId, Role)>) {
        match self {
            Output::Publish(_) => (0, None),
            Output::Count(_) => (1, None),
            Output::Disk(..) => (2, None),
            Output::Send(Envelope { to, .. }) => (3, Some((to.node, to.role))),
        }
    }

    /// Whether this is a `Crashed` refusal of an expired request, which the host may already have discarded.
    pub fn is_expired_refusal(&self, ms: u64) -> bool {
        match self {
            Output::Send(Envelope { body: Body::Refused(Refusal::Crashed), deadline, .. }) => {
                *deadline < now_at(ms).tick
            }
            Output::Send(_) | Output::Publish(_) | Output::Count(_) | Output::Disk(..) => false,
        }
    }
}

impl fmt::Debug for Output {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Output::Publish(fact) => write!(f, "{fact:?}"),
            Output::Count(count) => write!(f, "{count:?}"),
            Output::Disk(generation, request) => write!(f, "generation {generation}: {request:?}"),
            Output::Send(envelope) => write!(f, "{envelope:?}"),
        }
    }
}

/// An effect with its time and actor.
#[derive(Debug)]
pub struct Emitted {
    pub ms: u64,
    pub actor_id: ActorId,
    pub call: Output,
}

/// A runtime for actors. Times are in milliseconds since the start of the run.
pub trait Runtime {
    /// Starts an actor.
    fn start(&mut self, actor_id: ActorId, config: HostConfig, factory: Factory);

    /// Stops a node's actors immediately. They emit no further effects.
    fn crash(&mut self, node: usize);

    /// Delivers an input to an actor.
    fn hand(&mut self, actor_id: ActorId, entry: Input);

    /// Advances time to `until`, or to the millisecond after the next effect if that is earlier. Runs all
    /// work that is due by then, and returns the new time.
    fn wait(&mut self, until: u64) -> impl Future<Output = u64>;

    /// Removes and returns the effects emitted before the millisecond `before`.
    fn take(&mut self, before: u64) -> Vec<Emitted>;

    /// How often an actor's machine has been restarted.
    fn restarts(&self, actor_id: ActorId) -> u64;
}

/// Removes and returns the effects emitted before `before`, stably sorted by time, actor and kind.
pub fn take_before(emitted: &mut Vec<Emitted>, before: u64) -> Vec<Emitted> {
    let (mut taken, kept): (Vec<Emitted>, Vec<Emitted>) =
        std::mem::take(emitted).into_iter().partition(|emitted| emitted.ms < before);
    *emitted = kept;
    taken.sort_by_key(|emitted| (emitted.ms, emitted.actor_id, emitted.call.kind()));
    taken
}
