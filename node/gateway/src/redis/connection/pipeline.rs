//! Runs a connection's commands concurrently, and collects their replies in order.
//!
//! Invariants: commands on one key run in the order of their arrival. A command without a single place in
//! that order, such as `SELECT` or `EXEC`, is a *barrier*, which runs only while nothing else does.
//! Consecutive `PUBLISH` commands form one barrier.

mod publications;
mod requests;
mod share;

use super::failed_reads::FailedReads;
use super::group::{self, RequestSizes};
use super::lanes::Lanes;
use super::open_reads::{OpenRead, OpenReads, keys_read_by};
use super::replies::{Replies, ReplyNumber};
use super::tasks::Tasks;
use super::window::{PipelineWindow, RUNNING_MAX};
use super::work::{self, Form, Origin, Work};
use crate::redis::outcome;
use crate::redis::session::{Session, protected_keys, unexpected_reply};
use crate::redis::transaction::{self, ScriptCall};
use crate::store::{BatchTime, StoreError};
use anser_model::Key;
use anser_model::types::operation::{COMMANDS_MAX, Command, Reply};
use anser_resp::{Action, Combine, Frame, Render};
use foldhash::HashSet;
use publications::Publications;
use requests::{CommandGroup, SentRequests};
use std::rc::Rc;
use std::task::Context;
use tokio::time::Instant;

/// No command is accepted while the unfinished ones exceed this size.
const COMMAND_BYTES_MAX: usize = 16 << 20;
/// No request starts while others run and the replies that wait for them exceed this size.
const HELD_BYTES_MAX: usize = 16 << 20;
/// No further result is collected in a pass once its replies have this size.
pub(super) const COLLECTED_BYTES_MAX: usize = 4 << 20;
/// A read with a smaller reply is never refused for its size.
const REFUSED_BYTES_MIN: usize = 16 << 10;
/// The memory of an unfinished command, besides its key and data.
const WORK_OVERHEAD_BYTES: usize = 384;
/// A script counts as this many commands in flight, since it holds the whole value of its key.
const SCRIPT_WEIGHT: usize = 16;

enum Finished {
    Request { group: CommandGroup, result: Result<Vec<Reply>, StoreError> },
    Script { key: Key, ticket: ReplyNumber, bytes: usize, frame: Frame },
    Publications { tickets: Vec<ReplyNumber>, bytes: usize, frames: Vec<Frame> },
    Barrier { ticket: ReplyNumber, bytes: usize, frame: Frame },
}

pub(super) struct Pipeline {
    session: Rc<Session>,
    pub(super) replies: Replies,
    pub(super) failed_reads: FailedReads,
    open_reads: OpenReads,
    lanes: Lanes<Work>,
    window: PipelineWindow,
    /// Set while the keyspace lacks room for the requests.
    hold: Option<share::Hold>,
    /// When the keyspace's limit stops holding requests back. Each pass of the connection determines it
    /// again.
    pub(super) limit_ends: Option<Instant>,
    sent: SentRequests,
    tasks: Tasks<Finished>,
    is_at_barrier: bool,
    /// Whether a command waits outside the pipeline, such as a block. It may write any key.
    pub(super) is_followed: bool,
    /// The position of the newest command that may write, or else 0.
    newest_write: u64,
    /// Whether no further request may start.
    is_halted: bool,
    publications: Option<Publications>,
    /// The memory of the unfinished commands.
    command_bytes: usize,
}

impl Pipeline {
    pub(super) fn new(session: Rc<Session>) -> Pipeline {
        Pipeline {
            session,
            replies: Replies::default(),
            failed_reads: FailedReads::default(),
            open_reads: OpenReads::default(),
            lanes: Lanes::new(Work::position),
            window: PipelineWindow::new(),
            hold: None,
            limit_ends: None,
            sent: SentRequests::default(),
            tasks: Tasks::new(),
            is_at_barrier: false,
            is_followed: false,
            newest_write: 0,
            is_halted: false,
            publications: None,
            command_bytes: 0,
        }
    }

    /// Whether no command is waiting or running, so that a barrier may start.
    pub(super) fn is_idle(&self) -> bool {
        self.lanes.is_idle() && !self.is_at_barrier && !self.has_publications()
    }

    /// Whether a command has no request yet.
    pub(super) fn has_waiting_commands(&self) -> bool {
        self.lanes.has_waiting() || self.has_publications()
    }

    /// The keys of the unfinished commands other than barriers, if one of them may write.
    pub(super) fn written_keys(&self) -> impl Iterator<Item = &Key> {
        self.lanes.keys().filter(|_| self.replies.is_unanswered(self.newest_write))
    }

    /// Lets the running requests finish, and never starts another.
    pub(super) fn halt(&mut self) {
        self.is_halted = true;
    }

    /// Drops the unfinished commands, which all get `error`.
    pub(super) fn give_up(&mut self, error: &Frame) {
        self.halt();
        self.sent = SentRequests::default();
        self.tasks = Tasks::new();
        self.replies.fill_unfinished(error, self.session.protocol());
    }

    /// Whether no further reply will become due.
    pub(super) fn has_finished(&self) -> bool {
        // After a halt, the commands that have not started never get their replies.
        self.replies.is_empty() || (self.is_halted && self.is_nothing_running())
    }

    /// Whether another command may be added.
    pub(super) fn has_room(&self) -> bool {
        !self.is_at_barrier && self.replies.len() < RUNNING_MAX && self.command_bytes < COMMAND_BYTES_MAX
    }

    /// The memory of the unanswered commands and their replies.
    pub(super) fn bytes(&self) -> usize {
        self.command_bytes + self.replies.bytes()
    }

    /// Adds a command whose reply is already known.
    pub(super) fn reply(&mut self, frame: Frame) {
        // It takes a place like any other, so that it does not overtake the replies of running commands.
        let ticket = self.replies.reserve();
        self.replies.fill(ticket, frame, self.session.protocol());
    }

    pub(super) fn add_command(&mut self, key: Key, command: Command, render: Render, arrival: Instant) {
        // Checked on its own, since a refusal would otherwise fail the whole request that it shares.
        if let Err(error) = self.session.check(&command) {
            return self.reply(error.frame());
        }
        let ticket = self.replies.reserve();
        self.enqueue(key, command, ticket, Form::Whole(render), arrival, None);
    }

    /// Adds a multi-key command, unless one of its parts is refused.
    pub(super) fn add_parts(&mut self, parts: Vec<(Key, Command)>, combine: Combine, arrival: Instant) {
        if let Err(error) = parts.iter().try_for_each(|(_, command)| self.session.check(command)) {
            return self.reply(error.frame());
        }
        let ticket = self.replies.reserve_parts(parts.len(), combine);
        if parts.len() > 1 && parts.iter().all(|(_, part)| part.is_read()) && self.session.is_linearizable() {
            self.open_reads
                .add(OpenRead { ticket, keys: parts.iter().map(|(key, _)| key.clone()).collect() });
        }
        let is_long = parts.len() > RUNNING_MAX;
        for (index, (key, command)) in parts.into_iter().enumerate() {
            let retries = (is_long && !command.is_read()).then_some(0);
            self.enqueue(key, command, ticket, Form::Part(index), arrival, retries);
        }
    }

    fn enqueue(
        &mut self,
        key: Key,
        command: Command,
        ticket: ReplyNumber,
        form: Form,
        arrival: Instant,
        retries: Option<u8>,
    ) {
        let bytes = WORK_OVERHEAD_BYTES + key.as_bytes().len() + command.payload_bytes();
        self.command_bytes += bytes;
        let is_write = !command.is_read();
        let origin = Origin {
            ticket,
            form,
            arrival,
            is_write,
            returns_data: work::returns_data(&command),
            is_alone: false,
            is_withheld: self.session.protected_keys.contains(&key) && work::destroys_data(&command),
            retries,
            bytes,
        };
        self.push(key, Work::Command(command, origin));
    }

    pub(super) fn add_script(&mut self, key: Key, call: ScriptCall, arrival: Instant) {
        self.command_bytes += WORK_OVERHEAD_BYTES + call.bytes();
        let ticket = self.replies.reserve();
        self.push(key, Work::Script(Box::new(call), ticket, arrival));
    }

    fn push(&mut self, key: Key, work: Work) {
        if work.may_write() {
            self.newest_write = work.position();
        }
        self.lanes.push(key, work);
    }

    /// Starts a barrier that holds `bytes` of memory. The pipeline must be idle.
    pub(super) fn add_barrier(&mut self, bytes: usize, run: impl Future<Output = Frame> + 'static) {
        let ticket = self.replies.reserve();
        self.is_at_barrier = true;
        self.command_bytes += bytes;
        self.tasks.push(async move { Finished::Barrier { ticket, bytes, frame: run.await } });
    }

    /// Records the keys that the running barrier reads.
    pub(super) fn note_barrier_read(&mut self, keys: HashSet<Key>) {
        if self.is_at_barrier && !keys.is_empty() && self.session.is_linearizable() {
            self.open_reads.add(OpenRead { ticket: self.replies.newest(), keys });
        }
    }

    /// Protects the keys that some commands of a block would have read. The newest reply has refused them.
    pub(super) fn note_refused_reads(&mut self, actions: &[Action]) {
        if !actions.is_empty() && self.session.is_linearizable() {
            let ticket = self.replies.newest();
            keys_read_by(actions).iter().for_each(|key| self.note_failed_read(key, ticket));
        }
    }

    /// Starts a request for each key that has none, as far as the limits allow. Returns whether it started
    /// any.
    pub(super) fn start_requests(&mut self) -> bool {
        if self.is_halted {
            return false;
        }
        if let Some(publications) = self.publications.take() {
            self.start_publications(publications);
            return true;
        }
        let mut time = None;
        let running_max = self.running_max();
        // Replies leave in order, so one slow key holds back all later ones, and starting more would only add
        // to them. If nothing runs, one request starts anyway: the held replies may wait for it.
        while self.lanes.has_ready()
            && self.running() < running_max
            && self.window.available() > 0
            && (self.replies.bytes() < HELD_BYTES_MAX || self.is_nothing_running())
        {
            let time = time.get_or_insert_with(|| self.session.store().batch_time());
            self.start_request(time);
        }
        time.is_some()
    }

    fn start_request(&mut self, time: &BatchTime) {
        let Some((key, queue)) = self.lanes.start() else { return };
        if queue.front().is_some_and(|work| self.open_reads.holds_back(&key, work)) {
            return self.open_reads.park(key);
        }
        let session = self.session.clone();
        // A script reads and writes in separate requests, and keeps its lane until it has ended.
        if let Some(Work::Script(call, ticket, arrival)) =
            queue.pop_front_if(|work| matches!(work, Work::Script(..)))
        {
            let bytes = WORK_OVERHEAD_BYTES + call.bytes();
            let start_by = session.waits.start_by(arrival);
            self.window.start(SCRIPT_WEIGHT);
            return self.tasks.push(async move {
                let frame = transaction::run_script_on_key(&session, &key, *call, start_by).await;
                Finished::Script { frame, key, ticket, bytes }
            });
        }
        // The leading commands of the lane share one request, and so one round of replication.
        let mut group = RequestSizes::new(self.window.available(), session.store().config().value_bytes_max);
        let capacity = queue.len().min(self.window.available()).min(COMMANDS_MAX);
        let mut commands = Vec::with_capacity(capacity);
        let mut origins = Vec::<Origin>::with_capacity(capacity);
        while let Some(Work::Command(command, origin)) = queue.pop_front_if(|work| match &*work {
            _ if self.open_reads.holds_back(&key, work) => false,
            Work::Command(command, origin) => {
                origins.last().is_none_or(|last| work::may_share_request(&session, last, origin))
                    && !(group.is_discard_after_listing(command) && session.is_linearizable())
                    && group.admit(command)
            }
            Work::Script(..) => false,
        }) {
            // The remaining reads of a failed command are useless. Its writes are still attempted.
            if let (Form::Part(part), false) = (&origin.form, origin.is_write)
                && self.replies.has_failed(origin.ticket)
            {
                self.command_bytes -= origin.bytes;
                self.replies.fill_part(origin.ticket, *part, false, Ok(Reply::Skipped), session.protocol());
                continue;
            }
            if origin.is_withheld {
                self.command_bytes -= origin.bytes;
                origin.answer(&mut self.replies, Err(protected_keys::withheld()), session.protocol());
                continue;
            }
            commands.push(command);
            origins.push(origin);
        }
        // If all commands were skipped, no request will free the lane.
        let Some(oldest) = origins.first() else { return self.lanes.finish(key) };
        let start_by = session.waits.start_by(oldest.arrival);
        self.window.start(commands.len());
        self.send(CommandGroup { key, commands, origins }, start_by, time);
    }

    /// Records the results of finished work. Returns the size of its requests' replies, if there was any.
    pub(super) fn collect(&mut self, cx: &mut Context<'_>) -> Option<usize> {
        let mut has_finished = false;
        let mut collected_bytes = 0;
        let mut now = None;
        // The connection reports its memory and yields only between passes, so one pass must be bounded.
        while collected_bytes < COLLECTED_BYTES_MAX
            && let Some(finished) = self.poll_finished(cx, &mut now)
        {
            has_finished = true;
            let (ticket, bytes, frame) = match finished {
                Finished::Request { group, result } => {
                    self.finish_request(group, result, &mut collected_bytes);
                    continue;
                }
                Finished::Script { key, ticket, bytes, frame } => {
                    self.window.finish(SCRIPT_WEIGHT);
                    self.window.observe(outcome::frame_bytes(&frame));
                    self.lanes.finish(key);
                    (ticket, bytes, frame)
                }
                Finished::Publications { tickets, bytes, frames } => {
                    self.is_at_barrier = false;
                    self.command_bytes -= bytes;
                    for (ticket, frame) in tickets.into_iter().zip(frames) {
                        self.replies.fill(ticket, frame, self.session.protocol());
                    }
                    continue;
                }
                Finished::Barrier { ticket, bytes, frame } => {
                    self.is_at_barrier = false;
                    (ticket, bytes, frame)
                }
            };
            self.command_bytes -= bytes;
            self.replies.fill(ticket, frame, self.session.protocol());
        }
        self.end_open_reads();
        if self.hold.is_some() {
            self.update_share();
        }
        has_finished.then_some(collected_bytes)
    }

    fn end_open_reads(&mut self) {
        let ended = self.open_reads.take_ended(&self.replies);
        for OpenRead { ticket, keys } in ended.failed {
            // A script that turns out to be withheld must not prolong the pipeline.
            if self.replies.frame(ticket).is_some_and(protected_keys::is_withheld) {
                keys.iter().for_each(|key| self.session.protected_keys.add(key));
            } else {
                keys.iter().for_each(|key| self.note_failed_read(key, ticket));
            }
        }
        ended.released.into_iter().for_each(|key| self.lanes.finish(key));
    }

    /// Withholds the later commands that would remove the data of a key.
    fn note_failed_read(&mut self, key: &Key, ticket: ReplyNumber) {
        self.lanes.waiting_mut(key).for_each(Work::note_failed_read);
        self.session.protected_keys.add(key);
        self.failed_reads.add(ticket);
    }

    /// `collected_bytes` is the size of the replies that the connection has not reported yet.
    fn finish_request(
        &mut self,
        CommandGroup { key, commands, mut origins }: CommandGroup,
        result: Result<Vec<Reply>, StoreError>,
        collected_bytes: &mut usize,
    ) {
        self.window.finish(origins.len());
        // Sharing a request must not change the result of a command. The leading commands with a final result
        // are answered, and the others return to the front of their lane.
        let finished = match &result {
            // A read that was rejected for the size of earlier replies runs again. Not if a write follows it,
            // since it would then see that write.
            Ok(replies) => group::final_replies(
                replies,
                origins.iter().rev().take_while(|origin| !origin.is_write).count(),
            ),
            // The request has had no effect. Alone, a delete succeeds on a full disk, for example.
            Err(error) if origins.len() > 1 && group::may_spare_some(error) => {
                origins.iter_mut().for_each(|origin| origin.is_alone = true);
                0
            }
            Err(error) => self.grant_retry(&mut origins, error).unwrap_or(origins.len()),
        };
        if finished < origins.len() {
            let repeated = commands.into_iter().skip(finished).zip(origins.drain(finished..));
            self.lanes.put_back(&key, repeated.map(|(command, origin)| Work::Command(command, origin)));
        }
        let last_write = origins.iter().rposition(|origin| origin.is_write);
        let mut replies = result.map(Vec::into_iter);
        let protocol = self.session.protocol();
        let mut failed_read = None;
        for (index, origin) in origins.into_iter().enumerate() {
            let Origin { ticket, is_write, returns_data, retries, bytes, .. } = origin;
            let is_part = matches!(origin.form, Form::Part(_));
            let mut result = match &mut replies {
                Ok(replies) => replies.next().ok_or_else(unexpected_reply),
                Err(error) => Err(error.clone()),
            };
            let reply_bytes = result.as_ref().map_or(0, Reply::payload_bytes);
            self.window.observe(reply_bytes);
            // A refusal must have no effect, so a write is never refused. Neither is a read that precedes a
            // write of its key, since the client could not read the same value again. The refusal of a part
            // drops the values of the other parts too, so a write of any key counts for it.
            let may_refuse = reply_bytes >= REFUSED_BYTES_MIN
                && last_write.is_none_or(|write| write < index)
                && !self.lanes.waiting(&key).any(Work::may_write)
                && (!is_part || self.newest_write <= ticket.0)
                && !self.is_followed;
            if may_refuse && !self.make_room(*collected_bytes + reply_bytes) {
                result = Err(outcome::no_room());
            } else {
                *collected_bytes += reply_bytes;
            }
            self.command_bytes -= bytes;
            if returns_data && work::is_failed_read(&result) {
                failed_read = Some(ticket);
            }
            let has_succeeded = result.is_ok();
            origin.answer(&mut self.replies, result, protocol);
            if is_part && is_write {
                self.prolong(ticket, retries.map(|_| has_succeeded));
            }
        }
        if let Some(ticket) = failed_read.filter(|_| self.session.is_linearizable()) {
            self.note_failed_read(&key, ticket);
        }
        // Only after the repeated commands are back, since a lane without work is removed.
        self.lanes.finish(key);
    }

    /// A write with more keys than the window continues while it advances, however slowly, since it would
    /// otherwise end half done. Not if its client may have given up. `long_success` is the result of a part
    /// of a long write.
    fn prolong(&mut self, ticket: ReplyNumber, long_success: Option<bool>) {
        let mut is_advancing = self.replies.is_advancing(ticket);
        // A long write also continues after the failure of another part.
        if let Some(has_succeeded) = long_success
            && let Some(write) = self.replies.long_write(ticket)
        {
            write.record(has_succeeded);
            is_advancing |= has_succeeded && write.is_awaited(&self.session);
        }
        if self.lanes.has_ready() && is_advancing && !self.session.ending.is_cancelled() {
            self.session.waits.restart();
        }
    }

    /// The position from which the commands of a failed request run again: that of a part of a long write,
    /// which would otherwise end half done. The request has already paused.
    fn grant_retry(&mut self, origins: &mut [Origin], error: &StoreError) -> Option<usize> {
        let part = self.long_part(origins)?;
        if self.is_halted || !part.write.may_retry(&self.session, error, part.retries) {
            return None;
        }
        for retries in origins.iter_mut().filter_map(|origin| origin.retries.as_mut()) {
            *retries = retries.saturating_add(1);
        }
        self.session.waits.restart();
        Some(part.index)
    }

    fn make_room(&self, reply_bytes: usize) -> bool {
        self.session.service.clients.make_room(&self.session.client, reply_bytes)
    }
}
