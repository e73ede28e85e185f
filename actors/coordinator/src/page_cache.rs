//! A bounded cache of the pages of large collections. Pages are immutable, so no entry is ever wrong.
//!
//! It evicts the oldest page. Not the least recently used one, since the replica reads the pages, and every
//! flush renews the paths that are in use.

use alloc::collections::BTreeMap;
use anser_model::types::operation::{Entry, Value};
use anser_model::types::pages::{Page, PageId, PageMap, PageRef};
use anser_model::{Key, KeyspaceId};
use bytes::Bytes;

/// The memory of an entry, besides its page and its key.
const ENTRY_BYTES: usize = 320;

type Owner = (KeyspaceId, Key);

#[derive(Debug, Default)]
struct Cached {
    pages: PageMap,
    /// Each page's number in the order of arrival.
    numbers: BTreeMap<PageId, u64>,
}

#[derive(Debug, Default)]
pub(crate) struct PageCache {
    collections: BTreeMap<Owner, Cached>,
    arrivals: BTreeMap<u64, (Owner, PageId)>,
    bytes: usize,
    bytes_max: usize,
}

impl PageCache {
    pub fn new(bytes_max: usize) -> PageCache {
        PageCache { bytes_max, ..PageCache::default() }
    }

    /// The cached pages of a collection.
    pub fn pages(&self, keyspace: KeyspaceId, key: &Key) -> PageMap {
        if self.collections.is_empty() {
            return PageMap::default();
        }
        self.collections.get(&(keyspace, key.clone())).map(|cached| cached.pages.clone()).unwrap_or_default()
    }

    pub fn insert(&mut self, keyspace: KeyspaceId, key: &Key, page: Page) {
        let id = page.reference().id;
        self.remove(keyspace, key, id);
        // A copy, since the key may share the buffer of a whole request.
        let Ok(key) = Key::new(key.as_bytes().to_vec()) else { return };
        self.bytes += entry_bytes(&key, &page);
        let number = self.arrivals.last_key_value().map_or(0, |(last, _)| last + 1);
        let cached = self.collections.entry((keyspace, key.clone())).or_default();
        cached.pages.insert(page);
        cached.numbers.insert(id, number);
        self.arrivals.insert(number, ((keyspace, key), id));
        while self.bytes > self.bytes_max
            && let Some((_, ((keyspace, key), oldest))) = self.arrivals.pop_first()
        {
            self.remove(keyspace, &key, oldest);
        }
    }

    pub fn remove(&mut self, keyspace: KeyspaceId, key: &Key, id: PageId) {
        let owner = (keyspace, key.clone());
        let Some(cached) = self.collections.get_mut(&owner) else { return };
        let Some(number) = cached.numbers.remove(&id) else { return };
        self.arrivals.remove(&number);
        self.bytes -= cached.pages.remove(&id).map_or(0, |page| entry_bytes(key, &page));
        if cached.numbers.is_empty() {
            self.collections.remove(&owner);
        }
    }
}

fn entry_bytes(key: &Key, page: &Page) -> usize {
    ENTRY_BYTES + key.as_bytes().len() + page.memory_bytes()
}

/// The stored page, if it has the expected hash. It is copied, since it may share the buffer of a block.
pub(crate) fn verified(wanted: PageRef, entry: &Entry) -> Option<Page> {
    let Value::Bytes(encoded) = &entry.value else { return None };
    Page::decode(wanted.id.flush, Bytes::copy_from_slice(encoded)).filter(|page| page.reference() == wanted)
}

#[cfg(test)]
mod tests {
    use super::*;
    use anser_model::types::pages::FlushId;

    #[test]
    fn oldest_pages_are_evicted_and_leave_nothing_behind() {
        let leaf = Bytes::from_static(b"\x01\0\x01\0\0\0\x02\0\0\0\x01a");
        let pages = [0, 1, 2].map(|flush| Page::decode(FlushId([flush; 3]), leaf.clone()).unwrap());
        let ids = pages.each_ref().map(|page| page.reference().id);
        let key = Key::new("queue").unwrap();
        let mut cache = PageCache::new(2 * entry_bytes(&key, &pages[0]));
        for index in [0, 1, 0, 2] {
            cache.insert(KeyspaceId(1), &key, pages[index].clone());
        }
        assert_eq!(ids.map(|id| cache.pages(KeyspaceId(1), &key).get(&id).is_some()), [true, false, true]);
        assert_eq!(cache.pages(KeyspaceId(2), &key), PageMap::default());
        ids.into_iter().for_each(|id| cache.remove(KeyspaceId(1), &key, id));
        assert_eq!((cache.bytes, cache.collections.len(), cache.arrivals.len()), (0, 0, 0));
    }
}
