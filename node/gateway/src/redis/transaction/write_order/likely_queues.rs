//! Chooses the collections that a large block commits last, as one transaction.
//!
//! A job can be a set or a list as well as a hash, so the type of a collection does not tell a queue from a
//! job. A transaction on all collections would be exact, but would double the rounds of a bulk load, and
//! keep the readers of all its keys waiting. A queue gets an element for each job, or else its one element
//! stands at an end of the block.
//!
//! Jobs and queues usually differ in their type, so lists and streams are chosen apart from sets and sorted
//! sets.

use crate::redis::transaction::plan::Item;
use anser_model::types::operation::{Command, ListCommand, SetCommand, SortedSetCommand};
use std::cmp::Reverse;

/// The number of chosen collections that gain the most elements.
const LARGEST: usize = 128;
/// The number of further ones at each end of the block.
const OUTERMOST: usize = 64;
const CHOSEN_MAX: usize = LARGEST + 2 * OUTERMOST;
/// The data of the chosen collections of one kind, unless there is only one. IDs are small.
const BYTES_MAX: usize = 8 << 20;

/// What a block adds to one list, set, sorted set or stream.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Additions {
    elements: usize,
    bytes: usize,
    /// Whether the collection is a list or a stream.
    pub is_sequence: bool,
}

impl Additions {
    pub(super) fn of(items: &[Item]) -> Additions {
        let mut all = Additions::default();
        for item in items.iter().filter(|item| item.may_write()) {
            let Item::Command(_, command) = item else { continue };
            all.bytes += command.payload_bytes();
            all.is_sequence |= matches!(command, Command::List(_) | Command::Stream { .. });
            all.elements += match command {
                Command::List(ListCommand::Push { items, .. }) | Command::Set(SetCommand::Add(items)) => {
                    items.len()
                }
                Command::SortedSet(SortedSetCommand::Add { members, .. }) => members.len(),
                _ => 1,
            };
        }
        all
    }
}

/// Takes the collections in the order of their first commands, and returns the chosen ones.
pub(super) fn choose<N>(collections: Vec<(N, Additions)>) -> Vec<(N, Additions)> {
    let (sequences, sets) = collections.into_iter().partition(|(_, additions)| additions.is_sequence);
    [sequences, sets].into_iter().flat_map(choose_of_kind).collect()
}

fn choose_of_kind<N>(mut collections: Vec<(N, Additions)>) -> Vec<(N, Additions)> {
    if collections.len() > CHOSEN_MAX {
        let mut inner = Vec::from_iter(collections.drain(OUTERMOST..collections.len() - OUTERMOST));
        inner.sort_by_key(|(_, additions)| Reverse(additions.elements));
        collections.extend(inner.into_iter().take(LARGEST));
    }
    collections.sort_by_key(|(_, additions)| additions.bytes);
    let mut bytes = 0;
    let fitting = collections.iter().take_while(|(_, additions)| {
        bytes += additions.bytes;
        bytes <= BYTES_MAX
    });
    // A queue may hold whole jobs, so one stays whatever its size.
    collections.truncate(fitting.count().max(1));
    collections
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(elements: usize, bytes: usize) -> Additions {
        Additions { elements, bytes, is_sequence: false }
    }

    fn list(elements: usize, bytes: usize) -> Additions {
        Additions { elements, bytes, is_sequence: true }
    }

    #[test]
    fn queue_is_chosen_among_its_jobs() {
        let cases = [
            ("an ID for each job", 5000, set(3, 100), 2500, set(5000, 50_000)),
            ("one batch, first", 5000, list(3, 100), 0, list(1, 10)),
            ("one batch, last", 5000, list(3, 100), 5000, list(1, 10)),
            ("large jobs", 100, list(9000, 1 << 20), 50, set(100, 1000)),
            ("large queue", 2, set(1, 10), 1, list(100, 100 << 20)),
        ];
        for (case, jobs, job, position, queue) in cases {
            let mut collections = vec![(false, job); jobs];
            collections.insert(position, (true, queue));
            let chosen = choose(collections);
            assert!(chosen.iter().any(|(is_queue, _)| *is_queue), "{case}");
            let chosen_jobs = chosen.iter().filter(|(is_queue, _)| !is_queue).count();
            assert!(chosen_jobs <= jobs.min(CHOSEN_MAX), "{case}");
        }
    }

    #[test]
    fn every_queue_is_chosen_among_jobs_of_the_other_kind() {
        for (job, queue) in [(set(60, 600), list(5, 50)), (list(60, 600), set(5, 50))] {
            for queues in [100, CHOSEN_MAX] {
                let is_queue = |position: usize| position % 2 == 1 && position < 2 * queues;
                let all = (0..6000).map(|at| (is_queue(at), if is_queue(at) { queue } else { job }));
                let chosen = choose(all.collect());
                assert_eq!(chosen.iter().filter(|(is_queue, _)| *is_queue).count(), queues);
            }
        }
    }
}
