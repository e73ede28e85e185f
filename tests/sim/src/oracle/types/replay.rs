//! Runs requests on a plain value, and translates their edits into the oracle's terms.

use anser_model::state::ExecutingReplica;
use anser_model::types::operation::{
    Collection, Command, Edit, Entry, Environment, KeyCommand, Kind, Reply, Revision, Score, Value,
    apply_mergeable, run_request,
};
use anser_model::{DotAuthor, Hlc, InstanceId, KeyState, NodeId};
use bytes::Bytes;

/// One edit. An item of a list is named by its content, since its position depends on timestamps.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Step {
    Replace {
        string: Option<Bytes>,
        expires_at_ms: Option<u64>,
    },
    Put {
        kind: Kind,
        name: Bytes,
        content: Bytes,
    },
    Remove {
        kind: Kind,
        name: Bytes,
    },
    Add {
        kind: Kind,
        name: Bytes,
        amount: f64,
    },
    /// A key is created or purged.
    DropDeadlines,
    Expire(Option<u64>),
}

/// A plain value, and the edits that it has received.
#[derive(Clone, Debug)]
pub(crate) struct Replay<'a> {
    /// The value, which may have expired.
    pub entry: Option<Entry>,
    pub steps: Vec<Step>,
    environment: Environment,
    /// The physical part of the timestamps, which may be ahead of the time.
    stamp_ms: u64,
    /// The state behind the value if it has several types, and the commands so far.
    clash: Option<(&'a KeyState, Vec<Command>)>,
}

fn is_guarded(commands: &[Command]) -> bool {
    matches!(commands.first(), Some(Command::Key(KeyCommand::AllOrNothing { .. })))
}

/// Whether the replies tell the client that its request met a limit, and had no effect.
pub(crate) fn is_refused(commands: &[Command], replies: &[Reply]) -> bool {
    is_guarded(commands) && matches!(replies.first(), Some(Reply::Rejected(_)))
}

/// The number in an element. Clients use only numbers whose sums are exact.
pub(crate) fn number_in(kind: Kind, content: &[u8]) -> Option<f64> {
    match kind {
        Kind::SortedSet => Score::from_bytes(content).map(Score::get),
        Kind::Map | Kind::String => std::str::from_utf8(content).ok()?.parse().ok(),
        Kind::Set | Kind::List | Kind::Stream => None,
    }
}

/// A value without its revision, and with indices as the positions of a list.
pub(crate) fn comparable(entry: Option<Entry>) -> Option<Entry> {
    let mut entry = Entry { revision: Revision(0), ..entry? };
    if let Value::Collection(list) = &mut entry.value
        && list.kind() == Kind::List
    {
        let mut indexed = Collection::new(Kind::List);
        for (index, (_, item)) in (0_u32..).zip(list.iter()) {
            indexed.insert(Bytes::copy_from_slice(&index.to_be_bytes()), item.clone());
        }
        *list = indexed;
    }
    Some(entry)
}

/// Replies with [`comparable`] values, and without revisions.
pub(crate) fn comparable_replies(replies: &[Reply]) -> Vec<Reply> {
    let hidden = |revision: &Option<Revision>| revision.map(|_| Revision(0));
    let convert = |reply: &Reply| match reply {
        Reply::Value(entry) => Reply::Value(comparable(entry.clone())),
        Reply::Observed(revision) => Reply::Observed(hidden(revision)),
        Reply::ConditionFailed { current } => Reply::ConditionFailed { current: hidden(current) },
        other => other.clone(),
    };
    replies.iter().map(convert).collect()
}

impl<'a> Replay<'a> {
    /// Starts from a plain value. `stamp` gives the time, and must follow all earlier replays of the value.
    pub fn of_value(entry: Option<Entry>, stamp: Hlc, default_ttl_ms: Option<u64>) -> Replay<'a> {
        let environment = Environment {
            next_revision: Revision(stamp.0),
            now_ms: stamp.ms(),
            default_ttl_ms,
            writer: 0,
            value_bytes_max: usize::MAX,
            can_page: false,
        };
        Replay { entry, steps: Vec::new(), environment, stamp_ms: stamp.ms(), clash: None }
    }

    /// Starts from the view of a state at `now_ms`.
    pub fn of_state(state: &'a KeyState, stamp: Hlc, now_ms: u64, default_ttl_ms: Option<u64>) -> Replay<'a> {
        let mut replay = Replay::of_value(state.view(now_ms), stamp, default_ttl_ms);
        replay.environment.now_ms = now_ms;
        replay.clash = (state.shown(now_ms).len() > 1).then_some((state, Vec::new()));
        replay
    }

    /// The value, unless it has expired.
    pub fn visible(&self) -> Option<&Entry> {
        self.entry.as_ref().filter(|entry| !entry.is_expired(self.environment.now_ms))
    }

    /// Runs one request. A refused one leaves no trace.
    pub fn run(&mut self, commands: &[Command]) -> Vec<Reply> {
        let before = is_guarded(commands).then(|| self.clone());
        let replies = run_request(commands, |command| self.execute(command));
        if let Some(before) = before
            && is_refused(commands, &replies)
        {
            *self = before;
        }
        replies
    }

    fn execute(&mut self, command: &Command) -> Reply {
        self.environment.next_revision.0 += 1;
        let (reply, edits) = apply_mergeable(command, self.visible(), &self.environment);
        let removes = matches!(edits.last(), Some(Edit::Remove { .. }));
        if !edits.is_empty() {
            let Environment { now_ms, default_ttl_ms, next_revision, .. } = self.environment;
            self.entry.take_if(|entry| entry.is_expired(now_ms));
            if self.entry.is_none() && matches!(edits.first(), Some(Edit::Put { .. } | Edit::Count { .. })) {
                self.steps.push(Step::DropDeadlines);
                self.steps.extend(default_ttl_ms.map(|ms| Step::Expire(Some(now_ms + ms))));
            }
            edits.iter().for_each(|edit| self.record(edit));
            let adds = edits.iter().any(|edit| matches!(edit, Edit::Put { .. } | Edit::Count { .. }));
            Edit::perform_all(edits, &mut self.entry, next_revision, &self.environment);
            // An expiry time that the timestamps have passed must be set again, to cover this command.
            let expires_at_ms = self.entry.as_ref().and_then(|entry| entry.expires_at_ms);
            if adds && expires_at_ms.is_some_and(|at_ms| at_ms <= self.stamp_ms) {
                self.steps.push(Step::Expire(expires_at_ms));
            }
        }
        if let Some((_, commands)) = &mut self.clash {
            commands.push(command.clone());
        }
        if removes && self.entry.is_none() {
            self.entry = self.uncovered();
        }
        reply
    }

    fn record(&mut self, edit: &Edit) {
        let current = |name: &Bytes| match &self.entry.as_ref()?.value {
            Value::Bytes(string) => Some(string.clone()),
            Value::Collection(collection) => collection.get(name).cloned(),
            Value::Paged(_) => unreachable!("only registers are paged"),
        };
        self.steps.push(match edit.clone() {
            Edit::Replace { string, expires_at_ms } => Step::Replace { string, expires_at_ms },
            Edit::Put { kind: Kind::List, name, content } => {
                Step::Put { kind: Kind::List, name: current(&name).unwrap_or(content.clone()), content }
            }
            Edit::Remove { kind: Kind::List, name } => {
                Step::Remove { kind: Kind::List, name: current(&name).expect("a removed item exists") }
            }
            Edit::Put { kind, name, content } => Step::Put { kind, name, content },
            Edit::Remove { kind, name } => Step::Remove { kind, name },
            Edit::Count { kind, name, content } => {
                let number = |content: Bytes| number_in(kind, &content).expect("only numbers are counted");
                Step::Add { amount: number(content) - current(&name).map_or(0.0, number), kind, name }
            }
            Edit::Expire(at_ms) => Step::Expire(at_ms),
            Edit::RemoveRange(_) => unreachable!("only registers are paged"),
        });
    }

    /// The type that removing the last element of another has uncovered. A plain value cannot know it, so
    /// the product is asked; the expectation of the resulting state checks its answer.
    fn uncovered(&self) -> Option<Entry> {
        let (state, commands) = self.clash.as_ref()?;
        let Environment { now_ms, default_ttl_ms, value_bytes_max, .. } = self.environment;
        let executor = ExecutingReplica {
            writer: 0,
            author: DotAuthor { node: NodeId::default(), life: InstanceId(1) },
            counter: 0,
            now_ms,
            clock: Hlc::default(),
            floor: Hlc::default(),
            default_ttl_ms,
            value_bytes_max,
        };
        let mut state = (*state).clone();
        state.update(&executor, commands.chunks(1));
        state.view(now_ms)
    }
}
