//! The Space-Saving algorithm (Metwally, Agrawal and El Abbadi, 2005), with weights: finds the most frequent
//! subjects of a stream in a table of fixed size.
//!
//! A new subject replaces the one with the lowest count, and inherits that count as its error. Invariant: the
//! counts add up to the total weight, so the lowest count, and with it every error, is at most the total
//! divided by [`ENTRIES_MAX`].

use anser_proto::sample::{ROWS_MAX, Ranking, Subject};
use foldhash::HashMap;

const ENTRIES_MAX: usize = 256;

#[derive(Default)]
pub(super) struct SpaceSaving {
    entries: Vec<Entry>,
    /// The position of each subject in `entries`.
    positions: HashMap<Subject, usize>,
    /// The count of the latest replaced entry. No subject without an entry has a higher true count.
    replaced_count: u64,
}

struct Entry {
    subject: Subject,
    /// At least the true count.
    count: u64,
    /// The part of `count` that may belong to other subjects.
    error: u64,
}

impl Entry {
    fn certain_count(&self) -> u64 {
        self.count - self.error
    }
}

impl SpaceSaving {
    pub fn add(&mut self, subject: &Subject, weight: u64) {
        if weight == 0 {
            return;
        }
        if let Some(entry) = self.positions.get(subject).and_then(|at| self.entries.get_mut(*at)) {
            entry.count += weight;
        } else if self.entries.len() < ENTRIES_MAX {
            self.positions.insert(subject.clone(), self.entries.len());
            self.entries.push(Entry { subject: subject.clone(), count: weight, error: 0 });
        } else if let Some((at, lowest)) =
            self.entries.iter_mut().enumerate().min_by_key(|(_, entry)| entry.count)
        {
            self.positions.remove(&lowest.subject);
            self.positions.insert(subject.clone(), at);
            self.replaced_count = lowest.count;
            *lowest = Entry { subject: subject.clone(), count: lowest.count + weight, error: lowest.count };
        }
    }

    /// The highest counts of the subjects that `is_shown` selects. They omit the errors, since an even load
    /// would otherwise seem to have hot keys.
    pub fn ranking(mut self, mut is_shown: impl FnMut(&Subject) -> bool) -> Ranking {
        self.entries.retain(|entry| is_shown(&entry.subject));
        self.entries.sort_by_key(|entry| std::cmp::Reverse(entry.certain_count()));
        let omitted = self.entries.iter().skip(ROWS_MAX).map(|entry| entry.count);
        let error_max = omitted.fold(self.replaced_count, u64::max);
        let rows = self.entries.iter().take(ROWS_MAX);
        Ranking {
            rows: rows.map(|entry| (entry.subject.clone(), entry.certain_count())).collect(),
            error_max,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use anser_model::KeyspaceName;
    use std::collections::BTreeMap;

    fn subject(number: u64) -> Subject {
        Subject::new(&KeyspaceName::default(), &number.to_be_bytes())
    }

    /// I-640: a sampled count never exceeds the true one, and falls short of it by at most the stated error.
    /// Its table has a fixed size.
    #[test]
    fn counts_are_within_the_error_bound() {
        for (seed, subjects) in [50, 200, 257, 1000, 100_000].into_iter().enumerate() {
            let mut random = fastrand::Rng::with_seed(seed as u64);
            let mut table = SpaceSaving::default();
            let mut exact = BTreeMap::<Subject, u64>::new();
            for step in 0..5000 {
                // The hot subjects appear only once the table is full.
                let is_hot = step > 2000 && random.bool();
                let subject =
                    subject(if is_hot { subjects + random.u64(..3) } else { random.u64(..subjects) });
                let weight = random.u64(..100);
                table.add(&subject, weight);
                *exact.entry(subject).or_default() += weight;
            }
            assert!(table.entries.len() <= ENTRIES_MAX && table.positions.len() == table.entries.len());
            let total: u64 = exact.values().sum();
            assert!(table.replaced_count <= total / ENTRIES_MAX as u64);

            let Ranking { rows, error_max } = table.ranking(|_| true);
            assert!(rows.len() <= ROWS_MAX && rows.is_sorted_by(|one, next| one.1 >= next.1));
            assert!(error_max <= total / ENTRIES_MAX as u64 + total / ROWS_MAX as u64);
            assert_eq!(error_max == 0, exact.len() <= ROWS_MAX);
            assert!(rows[..3].iter().all(|(hot, _)| *hot >= subject(subjects)), "{subjects}");
            let shown: BTreeMap<Subject, u64> = rows.into_iter().collect();
            for (subject, count) in exact {
                let shown = shown.get(&subject).copied().unwrap_or(0);
                assert!((shown..=shown + error_max).contains(&count), "{shown}, {error_max}, {count}");
            }
        }
    }

    #[test]
    fn even_load_has_no_hot_subject() {
        let mut table = SpaceSaving::default();
        (0..10_000).for_each(|number| table.add(&subject(number), 1));
        assert!(table.ranking(|_| true).rows.iter().all(|(_, count)| *count == 1));
    }
}
