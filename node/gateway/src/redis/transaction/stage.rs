//! Runs the commands of a transaction that no keyspace command separates: one request per key.

use crate::redis::outcome::{Parts, REPLY_BYTES_MAX, frame_bytes, replies_too_large, reply_too_large};
use crate::redis::session::pubsub::Outgoing;
use crate::redis::session::{Session, unexpected_reply};
use crate::redis::time_slice::TimeSlice;
use crate::redis::transaction::atomic;
use crate::redis::transaction::script::{self, Answer, Answers, Call, Step};
use crate::store::StoreError;
use anser_model::Key;
use anser_model::operation::{COMMANDS_MAX, Command, KeyCommand, Reply, Revision};
use anser_resp::{Action, Combine, ConnectionAction, Frame, KeyspaceAction, Pop, Render};
use foldhash::HashMap;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use std::vec::IntoIter;
use tokio::time::Instant;

/// The greatest number of concurrent requests of a transaction.
const REQUESTS_MAX: usize = 64;

/// The source of a command's reply. A number is the index of a key, whose next answer is used.
enum Source {
    Frame(Frame),
    Key(usize, Render),
    Keys(Vec<usize>, Combine),
    Pop(usize, Pop),
    Script(usize),
    /// These two run after the requests, and only if those succeed.
    KeylessScript(Call),
    Connection(ConnectionAction),
}

pub(super) struct Stage {
    sources: Vec<Source>,
    steps: Vec<(Key, Vec<Step>)>,
    /// Each key's position in `steps`.
    indexes: HashMap<Key, usize>,
    /// The revision of the watched key, which is then the only one.
    watched: Option<Option<Revision>>,
}

impl Stage {
    pub(super) fn new(watched: Option<(Key, Option<Revision>)>) -> Stage {
        let (key, watched) = watched.unzip();
        let indexes = key.iter().map(|key| (key.clone(), 0)).collect();
        Stage {
            sources: Vec::new(),
            steps: key.map(|key| (key, Vec::new())).into_iter().collect(),
            indexes,
            watched,
        }
    }

    /// Adds an action. A keyspace command is returned instead, and ends the stage.
    pub(super) async fn add(
        &mut self,
        session: &Session,
        action: Action,
        outgoing: &mut Outgoing,
    ) -> Option<KeyspaceAction> {
        tokio::task::coop::consume_budget().await;
        let source = match action {
            Action::Reply(frame) => Source::Frame(frame),
            Action::Publish(publication) => Source::Frame(outgoing.add(session, publication)),
            Action::Key { key, command, render } => {
                Source::Key(self.push(key, Step::Command(command)), render)
            }
            Action::Keys { parts, combine } => {
                let indexes = parts.into_iter().map(|(key, command)| self.push(key, Step::Command(command)));
                Source::Keys(indexes.collect(), combine)
            }
            Action::Pop(pop) => match pop.keys.first() {
                Some(key) => Source::Pop(self.push(key.clone(), Step::Command(pop.command.clone())), pop),
                None => Source::Frame(Pop::NOTHING),
            },
            Action::Script(action) => match script::prepare_queued(session, action, outgoing).await {
                Ok(call) => match call.key().cloned() {
                    Some(key) => Source::Script(self.push(key, Step::Script(call))),
                    None => Source::KeylessScript(call),
                },
                Err(reply) => Source::Frame(reply),
            },
            // Only `UNWATCH` is queued, and `EXEC` has its effect anyway.
            Action::Transaction(_) => Source::Frame(Frame::OK),
            Action::Connection(action) => Source::Connection(action),
            Action::Compound { .. } => unreachable!("such a transaction runs across keys"),
            Action::Keyspace(action) => return Some(action),
        };
        self.sources.push(source);
        None
    }

    fn push(&mut self, key: Key, step: Step) -> usize {
        let index = *self.indexes.entry(key.clone()).or_insert(self.steps.len());
        match self.steps.get_mut(index) {
            Some((_, steps)) => steps.push(step),
            None => self.steps.push((key, vec![step])),
        }
        index
    }

    /// Returns the reply of each command, or else that of the whole transaction.
    pub(super) async fn run(
        self,
        session: &Session,
        parts: &mut Parts,
        start_by: Instant,
    ) -> Result<Vec<Frame>, Frame> {
        let Stage { sources, steps, watched, .. } = self;
        let mut answers = request_all(session, steps, watched, parts, start_by).await?;
        let mut frames = Vec::with_capacity(sources.len());
        let mut slice = TimeSlice::start();
        for source in sources {
            slice.yield_if_spent().await;
            let frame = match source {
                Source::KeylessScript(call) => {
                    Some(count(session, script::run(session, call, start_by).await)?)
                }
                Source::Connection(action) => Some(count(session, session.run(action).await)?),
                Source::Frame(frame) => Some(frame),
                Source::Key(index, render) => {
                    next_reply(&mut answers, index).map(|reply| render.frame(reply))
                }
                Source::Keys(indexes, combine) => {
                    let replies = indexes.into_iter().map(|index| next_reply(&mut answers, index));
                    replies.collect::<Option<_>>().map(|replies| combine.frame(replies))
                }
                Source::Pop(index, pop) => (pop.keys.first().zip(next_reply(&mut answers, index)))
                    .map(|(key, reply)| pop.frame(key, reply).unwrap_or(Pop::NOTHING)),
                Source::Script(index) => match answers.get_mut(index).and_then(Iterator::next) {
                    Some(Answer::Script(frame) | Answer::Stopped(frame, _)) => Some(frame),
                    Some(Answer::Command(_)) | None => None,
                },
            };
            frames.push(frame.ok_or_else(|| unexpected_reply().frame())?);
        }
        Ok(frames)
    }
}

fn next_reply(answers: &mut [IntoIter<Answer>], index: usize) -> Option<Reply> {
    match answers.get_mut(index)?.next()? {
        Answer::Command(reply) => Some(reply),
        Answer::Script(_) | Answer::Stopped(..) => None,
    }
}

/// Adds a frame to the size of the transaction's reply, and fails at the limit.
pub(super) fn count(session: &Session, frame: Frame) -> Result<Frame, Frame> {
    session.transaction_bytes.update(|bytes| bytes + frame_bytes(&frame));
    if session.transaction_bytes.get() > REPLY_BYTES_MAX { Err(reply_too_large()) } else { Ok(frame) }
}

/// Runs the steps of every key. After a failure it starts no further request, but awaits the running ones.
async fn request_all(
    session: &Session,
    steps: Vec<(Key, Vec<Step>)>,
    watched: Option<Option<Revision>>,
    parts: &mut Parts,
    start_by: Instant,
) -> Result<Vec<IntoIter<Answer>>, Frame> {
    let mut all: Vec<_> = steps.iter().map(|_| IntoIter::default()).collect();
    let mut waiting = steps.into_iter().enumerate();
    let mut running = FuturesUnordered::new();
    loop {
        let room = if parts.has_failed() { 0 } else { REQUESTS_MAX - running.len() };
        for (index, (key, steps)) in waiting.by_ref().take(room) {
            running.push(async move { (index, request(session, key, steps, watched, start_by).await) });
        }
        let Some((index, result)) = running.next().await else { return parts.error().map_or(Ok(all), Err) };
        let has_written = result.as_ref().is_ok_and(|answers| answers.has_written);
        let Some(answers) = parts.record(has_written, result) else { continue };
        let each = answers.each.ok_or(Frame::NullArray)?;
        session.transaction_bytes.update(|bytes| bytes + each.iter().map(Answer::bytes).sum::<usize>());
        if session.transaction_bytes.get() > REPLY_BYTES_MAX {
            parts.record::<()>(false, Err(replies_too_large()));
        } else if let Some(place) = all.get_mut(index) {
            *place = each.into_iter();
        }
    }
}

/// Sends the commands of a key as one request. Scripts, and commands too many for that, run on a copy
/// instead.
async fn request(
    session: &Session,
    key: Key,
    steps: Vec<Step>,
    watched: Option<Option<Revision>>,
    start_by: Instant,
) -> Result<Answers, StoreError> {
    let mut commands: Vec<_> = watched.map(KeyCommand::Require).map(Command::Key).into_iter().collect();
    let conditions = commands.len();
    commands.extend(steps.iter().map_while(|step| match step {
        Step::Command(command) => Some(command.clone()),
        Step::Script(_) => None,
    }));
    let bytes: usize = commands.iter().map(Command::payload_bytes).sum();
    let fits = commands.len() <= COMMANDS_MAX && bytes <= session.store().config().value_bytes_max;
    if !fits || commands.len() < conditions + steps.len() {
        // Boxed, since the loop's state would enlarge the future of every key.
        return Box::pin(atomic::run_steps(session, key, steps, watched, start_by)).await;
    }
    let is_write = !commands.iter().all(Command::is_read);
    let replies = session.execute(key, commands, start_by).await?;
    if matches!(replies.first(), Some(Reply::ConditionFailed { .. })) {
        return Ok(Answers { each: None, has_written: false });
    }
    let each = replies.into_iter().skip(conditions).map(Answer::Command).collect();
    Ok(Answers { each: Some(each), has_written: is_write })
}
