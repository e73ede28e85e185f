//! The order of a partition group's SSTables, and the search for those that cover a key.
//!
//! The SSTables are sorted from newest to oldest, and within a run by their first keys. A lookup therefore
//! takes one binary search per run, however many SSTables the run has.
//!
//! The SSTables of a run have disjoint keys, but after a repair their ranges may overlap. Such a run is
//! searched as several *sequences*, whose ranges are disjoint.

use super::OpenTable;
use core::cmp::Reverse;

/// Sorts a group's SSTables, and divides them into sequences.
pub(super) fn arrange(tables: &mut [OpenTable]) {
    tables.sort_by(|a, b| (Reverse(a.age()), a.table.range()).cmp(&(Reverse(b.age()), b.table.range())));
    let continues = |before: &OpenTable, next: &OpenTable| {
        let (_, greatest) = before.table.range();
        let (smallest, _) = next.table.range();
        before.age() == next.age() && greatest < smallest
    };
    let mut end = 0;
    for sequence in tables.chunk_by_mut(continues) {
        end += sequence.len();
        sequence.iter_mut().for_each(|open| open.sequence_end = end);
    }
}

/// The SSTables from position `from` on that cover a key, newest first, each with its position.
pub(in crate::engine) fn covering<'a>(tables: &'a [OpenTable], key: &'a [u8], from: usize) -> Covering<'a> {
    Covering { tables, key, from }
}

/// The iterator of [`covering`].
pub(in crate::engine) struct Covering<'a> {
    tables: &'a [OpenTable],
    key: &'a [u8],
    from: usize,
}

impl<'a> Iterator for Covering<'a> {
    type Item = (usize, &'a OpenTable);

    fn next(&mut self) -> Option<(usize, &'a OpenTable)> {
        loop {
            let start = self.from;
            self.from = self.tables.get(start)?.sequence_end;
            let (_, before_last) = self.tables.get(start..self.from)?.split_last()?;
            let position = start + before_last.partition_point(|open| open.table.range().1 < self.key);
            if let Some(open) = self.tables.get(position).filter(|open| open.covers(self.key)) {
                return Some((position, open));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::Tables;
    use super::*;
    use crate::store::TableEntry;
    use crate::table::write;
    use anser_machine::TableId;

    #[test]
    fn lookup_searches_every_sstable_of_a_run_whose_range_has_the_key() {
        // Each SSTable's age and range. The fourth overlaps others of its run.
        let layout =
            [(1, 0, 90), (2, 40, 49), (2, 10, 19), (2, 15, 45), (2, 60, 69), (2, 20, 29), (3, 25, 25)];
        let key = |number: u8| [0, 0, number];
        let stored = |(id, (age, first, last)): (u64, (u64, u8, u8))| {
            let keys = alloc::collections::BTreeSet::from([key(first), key(last)]);
            let meta = write(TableId(id), keys.iter().map(|key| (&key[..], &b"state"[..]))).meta;
            TableEntry { id, age, ..TableEntry::default() }.with(meta)
        };
        let mut tables = Tables::default();
        tables.replace(&[], (0..).zip(layout).map(stored).collect(), |_| Vec::new()).unwrap();
        let group = tables.in_group(0);
        for key in (0..100).map(key) {
            for from in 0..=group.len() {
                let found = covering(group, &key, from).map(|(position, _)| position);
                let expected = (from..group.len()).filter(|position| group[*position].covers(&key));
                assert!(found.eq(expected), "{key:?} from {from}");
            }
        }
    }
}
