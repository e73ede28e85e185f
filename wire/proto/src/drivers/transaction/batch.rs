//! Splits staged commands into requests by key, and puts their replies back in order.
//!
//! Invariant: a key has at most one request in flight, so its commands run in order.

use super::WAVE_BYTES_MAX;
use super::step::Part;
use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec;
use alloc::vec::Vec;
use anser_model::Key;
use anser_model::types::operation::{COMMANDS_MAX, Command, Reply, ReplySize};

#[derive(Debug)]
pub(super) struct StagingBatch {
    /// Each command with its position in `replies`. No queue is empty.
    unsent: BTreeMap<Key, VecDeque<(usize, Command)>>,
    /// The positions of the commands in flight, in the order of their parts.
    awaited: VecDeque<usize>,
    replies: Vec<Reply>,
    commands_max: usize,
}

/// The number of leading commands that fit one request beside a further command, such as a step. A single one
/// always does.
pub fn fitting<'a>(commands: impl Iterator<Item = &'a Command>, bytes_max: usize) -> usize {
    fitting_within(commands, bytes_max, COMMANDS_MAX)
}

/// Like [`fitting`], for a request that may have more commands. The further ones must return no data, since
/// the replies of a request are limited too.
pub(super) fn fitting_within<'a>(
    commands: impl Iterator<Item = &'a Command>,
    bytes_max: usize,
    commands_max: usize,
) -> usize {
    let mut bytes = 0;
    let fits = |(position, command): &(usize, &Command)| {
        bytes += command.payload_bytes();
        let is_allowed = *position < COMMANDS_MAX - 1 || command.reply_size() == ReplySize::Small;
        (bytes <= bytes_max && is_allowed) || *position == 0
    };
    commands.take(commands_max - 1).enumerate().take_while(fits).count()
}

impl StagingBatch {
    pub fn new(commands: Vec<(Key, Command)>, commands_max: usize) -> StagingBatch {
        let replies = vec![Reply::Skipped; commands.len()];
        let mut unsent: BTreeMap<Key, VecDeque<_>> = BTreeMap::new();
        for (position, (key, command)) in commands.into_iter().enumerate() {
            unsent.entry(key).or_default().push_back((position, command));
        }
        StagingBatch { unsent, awaited: VecDeque::new(), replies, commands_max }
    }

    /// The keys that have unsent commands.
    pub fn keys(&self) -> impl Iterator<Item = &Key> {
        self.unsent.keys()
    }

    pub fn is_complete(&self) -> bool {
        assert!(self.awaited.is_empty(), "a staged command has no reply");
        self.unsent.is_empty()
    }

    /// The next request of each of the least `width` keys, as far as they fit one wave.
    pub fn next_parts(&mut self, width: usize, bytes_max: usize) -> Vec<Part> {
        let mut parts = Vec::new();
        let mut wave_bytes = 0;
        for (key, queue) in self.unsent.iter_mut().take(width) {
            if wave_bytes >= WAVE_BYTES_MAX {
                break;
            }
            let count =
                fitting_within(queue.iter().map(|(_, command)| command), bytes_max, self.commands_max);
            let (positions, commands): (Vec<_>, Vec<_>) = queue.drain(..count).unzip();
            self.awaited.extend(positions);
            wave_bytes += commands.iter().map(Command::payload_bytes).sum::<usize>();
            parts.push(Part { key: key.clone(), commands });
        }
        self.unsent.retain(|_, queue| !queue.is_empty());
        parts
    }

    /// Adds the replies of the first unanswered part.
    pub fn add_replies(&mut self, replies: impl Iterator<Item = Reply>) {
        for reply in replies {
            if let Some(place) = self.awaited.pop_front().and_then(|position| self.replies.get_mut(position))
            {
                *place = reply;
            }
        }
    }

    pub fn take_replies(&mut self) -> Vec<Reply> {
        core::mem::take(&mut self.replies)
    }
}

#[cfg(test)]
mod tests {
    use super::{Command, fitting_within};
    use anser_model::types::operation::{End, ListCommand};
    use core::iter::repeat_n;

    #[test]
    fn long_step_takes_no_further_commands_that_return_data() {
        let increment = Command::Increment { by: 1 };
        let pop = Command::List(ListCommand::Pop { from: End::Front, count: 1 });
        assert_eq!(fitting_within(repeat_n(&increment, 2000), 1 << 20, 1000), 999);
        assert_eq!(fitting_within(repeat_n(&pop, 2000), 1 << 20, 1000), 255);
    }
}
