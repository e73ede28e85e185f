//! The pages of one collection that are in memory.

use super::name::PageId;
use super::page::Page;
use alloc::collections::BTreeMap;
use alloc::sync::Arc;

/// Pages by name, which can be passed to another actor in constant time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PageMap(Option<Arc<BTreeMap<PageId, Page>>>);

impl PageMap {
    /// Looks up a page.
    pub fn get(&self, id: &PageId) -> Option<&Page> {
        self.0.as_ref()?.get(id)
    }

    /// Adds a page.
    pub fn insert(&mut self, page: Page) {
        Arc::make_mut(self.0.get_or_insert_default()).insert(page.reference().id, page);
    }

    /// Removes a page.
    pub fn remove(&mut self, id: &PageId) -> Option<Page> {
        Arc::make_mut(self.0.as_mut()?).remove(id)
    }
}

/// The pages that an operation can read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Pages {
    /// The pages that happen to be cached.
    pub cached: PageMap,
    /// The pages that were loaded for this operation. It keeps them, so that eviction cannot starve it.
    pub pinned: PageMap,
}

impl Pages {
    /// Looks up a page.
    pub fn get(&self, id: &PageId) -> Option<&Page> {
        self.cached.get(id).or_else(|| self.pinned.get(id))
    }
}
