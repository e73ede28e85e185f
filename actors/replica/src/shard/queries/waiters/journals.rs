//! The journals of watched ranges: the keys that have recently changed, for clients that hold a position.
//!
//! Invariant (I-83): an excerpt names every key that has changed since a position, or says that it cannot.
//! Invariant (I-82): journals are bounded in number, size and age.
//!
//! Not one journal per group, since a busy part of the group would overflow it for the watches of idle parts.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;
use anser_model::Key;
use anser_model::group::GroupRange;
use anser_proto::queries::watch::{
    JOURNAL_KEY_BYTES_MAX, JOURNAL_KEYS_MAX, JOURNAL_LIFE_MS, JournalExcerpt, JournalPosition,
    SELECTION_BYTES_MAX, TICKETS_MAX,
};
use anser_proto::{Refusal, Tick};
use anser_storage::StoreKey;
use bytes::Bytes;

/// The limit on the memory of the changes in all journals of a shard.
const CHANGE_BYTES_MAX: usize = 8 << 20;
/// The memory of a change beyond its key.
const CHANGE_OVERHEAD_BYTES: usize = 64;

/// The inclusive lower and the exclusive upper bound of a range.
type Bounds = (Bytes, Bytes);

/// The journals of a shard.
#[derive(Debug, Default)]
pub(super) struct Journals {
    by_group: BTreeMap<StoreKey, BTreeMap<Bounds, Journal>>,
    count: usize,
    bound_bytes: usize,
    change_bytes: usize,
    /// The number of the last change, or of the start of a journal.
    last_number: u64,
    /// The value of `last_number` at the previous cleanup.
    cleaned_number: u64,
    cleanup_at: Option<Tick>,
}

#[derive(Debug)]
struct Journal {
    /// The journal has all changes with greater numbers.
    complete_after: u64,
    /// In the order of their numbers.
    changes: VecDeque<(u64, Key)>,
    key_bytes: usize,
    /// Whether a client has read it since the previous cleanup.
    is_used: bool,
}

impl Journals {
    pub fn len(&self) -> usize {
        self.count
    }

    /// When to call [`Journals::clean_up`].
    pub fn due_at(&self) -> Option<Tick> {
        self.cleanup_at
    }

    /// Whether a range that includes a key has a journal.
    pub fn includes(&self, group: &StoreKey, key: &Key) -> bool {
        self.by_group.get(group).is_some_and(|journals| journals.keys().any(|bounds| encloses(bounds, key)))
    }

    /// Adds a change to the journals of all ranges that include its key.
    pub fn record(&mut self, group: &StoreKey, key: &Key) {
        let Some(journals) = self.by_group.get_mut(group) else { return };
        // A copy, since the key may share the buffer of its whole message.
        let Ok(key) = Key::new(key.as_bytes().to_vec()) else { return };
        self.last_number += 1;
        for (_, journal) in journals.iter_mut().filter(|(bounds, _)| encloses(bounds, &key)) {
            let other_bytes = self.change_bytes - journal.bytes();
            journal.key_bytes += key.as_bytes().len();
            journal.changes.push_back((self.last_number, key.clone()));
            journal.forget_while(|journal| {
                journal.changes.len() > JOURNAL_KEYS_MAX
                    || journal.key_bytes > JOURNAL_KEY_BYTES_MAX
                    || other_bytes + journal.bytes() > CHANGE_BYTES_MAX
            });
            self.change_bytes = other_bytes + journal.bytes();
        }
    }

    /// Reads the journal of a range from a position, and starts it if there is none.
    pub fn read(
        &mut self,
        now: Tick,
        group: &StoreKey,
        range: &GroupRange,
        owner: u64,
        since: Option<JournalPosition>,
    ) -> Result<JournalExcerpt, Refusal> {
        let bounds = (range.lower_bound(), range.upper_bound());
        let keys = match self.by_group.get_mut(group).and_then(|journals| journals.get_mut(&bounds)) {
            Some(journal) => {
                journal.is_used = true;
                since.filter(|since| since.owner == owner).and_then(|since| journal.keys_after(since.number))
            }
            None => {
                self.start(now, group, bounds)?;
                None
            }
        };
        Ok(JournalExcerpt { position: JournalPosition { owner, number: self.last_number }, keys })
    }

    fn start(&mut self, now: Tick, group: &StoreKey, bounds: Bounds) -> Result<(), Refusal> {
        let bound_bytes = self.bound_bytes + bytes_of(&bounds);
        if self.count >= TICKETS_MAX || bound_bytes > SELECTION_BYTES_MAX {
            return Err(Refusal::Busy);
        }
        self.count += 1;
        self.bound_bytes = bound_bytes;
        // The changes since an earlier journal of the range took no number, so its positions must not fit.
        self.last_number += 1;
        let journal = Journal {
            complete_after: self.last_number,
            changes: VecDeque::new(),
            key_bytes: 0,
            is_used: true,
        };
        self.by_group.entry(group.clone()).or_default().insert(bounds, journal);
        self.cleanup_at.get_or_insert(now.plus_ms(JOURNAL_LIFE_MS));
        Ok(())
    }

    /// Removes the journals that nobody has read since the previous cleanup, and the changes from before it.
    pub fn clean_up(&mut self, now: Tick) {
        if self.cleanup_at.is_none_or(|due_at| now < due_at) {
            return;
        }
        let cleaned_number = core::mem::replace(&mut self.cleaned_number, self.last_number);
        self.by_group.retain(|_, journals| {
            journals.retain(|_, journal| core::mem::take(&mut journal.is_used));
            !journals.is_empty()
        });
        self.count = 0;
        self.bound_bytes = 0;
        self.change_bytes = 0;
        for (bounds, journal) in self.by_group.values_mut().flatten() {
            journal
                .forget_while(|journal| journal.changes.front().is_some_and(|(at, _)| *at <= cleaned_number));
            journal.changes.shrink_to_fit();
            self.count += 1;
            self.bound_bytes += bytes_of(bounds);
            self.change_bytes += journal.bytes();
        }
        self.cleanup_at = (self.count > 0).then(|| now.plus_ms(JOURNAL_LIFE_MS));
    }
}

impl Journal {
    fn bytes(&self) -> usize {
        self.key_bytes + self.changes.len() * CHANGE_OVERHEAD_BYTES
    }

    /// The distinct keys of the changes after a number; `None` if some of those are forgotten.
    fn keys_after(&self, number: u64) -> Option<Vec<Key>> {
        if number < self.complete_after {
            return None;
        }
        let later = self.changes.iter().rev().take_while(|(at, _)| *at > number);
        let keys: BTreeSet<&Key> = later.map(|(_, key)| key).collect();
        Some(keys.into_iter().cloned().collect())
    }

    /// Forgets the oldest changes while a condition holds.
    fn forget_while(&mut self, condition: impl Fn(&Journal) -> bool) {
        while condition(self)
            && let Some((number, key)) = self.changes.pop_front()
        {
            self.complete_after = number;
            self.key_bytes -= key.as_bytes().len();
        }
    }
}

fn encloses((from, to): &Bounds, key: &Key) -> bool {
    from <= key.as_bytes() && key.as_bytes() < to
}

fn bytes_of((from, to): &Bounds) -> usize {
    from.len() + to.len()
}
