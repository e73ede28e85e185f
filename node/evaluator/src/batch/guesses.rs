//! A batch's knowledge of its keys: images from peeks, reads and locks, and the pages that they need.
//!
//! Invariant (I-65): the digest of a key is that of its copy in the snapshot. A key without a copy is guessed
//! to be absent, so a peek that fails only costs time.

use super::host::{BatchHost, CallFailure};
use crate::footprint::PageFaults;
use crate::snapshot::LoadedKeys;
use anser_model::Key;
use anser_model::types::operation::{Command, Image, ImageDigest, PieceCommand, Reply};
use anser_model::types::pages::{PageRef, Pages, one_step};
use anser_proto::consensus::limits::{REPLY_BYTES_MAX, TransactionLimit};
use anser_proto::drivers::transaction::Part;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// Most peeks or loads that run at once.
const WAVE_MAX: usize = 32;
/// A peek is not worth more time, since a wrong guess costs only one write.
const PEEK_TIMEOUT: Duration = Duration::from_millis(500);
const LOAD_TIMEOUT: Duration = Duration::from_secs(2);
/// Most bytes of pages that a batch loads.
const PAGE_BYTES_MAX: usize = 256 << 20;
/// After this many loads, a collection of at most the following size is loaded whole. A script that walks
/// through it would otherwise be repeated for each page.
const LOADS_BEFORE_WHOLE: usize = 8;
const WHOLE_BYTES_MAX: usize = 16 << 20;

/// Why pages could not be loaded.
pub(super) enum LoadError<E> {
    /// A flush has replaced the tree of a locked key, and its pages are deleted. The run must start again.
    Swept,
    Failed(CallFailure<E>),
}

pub(super) struct Guesses {
    pub snapshot: LoadedKeys,
    digests: BTreeMap<Key, ImageDigest>,
    /// The keys whose copies were read under the locks of the current run.
    held: BTreeSet<Key>,
    /// The keys that were seen with an intent.
    busy: BTreeSet<Key>,
    /// The locked contents that have lacked a page.
    incomplete: Vec<ImageDigest>,
    image_bytes: usize,
    page_bytes: usize,
    loads: usize,
}

impl Guesses {
    pub fn new() -> Guesses {
        Guesses {
            snapshot: LoadedKeys { is_open: true, ..LoadedKeys::default() },
            digests: BTreeMap::new(),
            held: BTreeSet::new(),
            busy: BTreeSet::new(),
            incomplete: Vec::new(),
            image_bytes: 0,
            page_bytes: 0,
            loads: 0,
        }
    }

    pub fn has(&self, key: &Key) -> bool {
        self.digests.contains_key(key)
    }

    /// The digest of the content that evaluations see.
    pub fn digest(&self, key: &Key) -> ImageDigest {
        self.digests.get(key).copied().unwrap_or_else(|| Image::default().digest())
    }

    /// Whether a peek has found an intent on this key.
    pub fn is_busy(&self, key: &Key) -> bool {
        self.busy.contains(key)
    }

    /// Whether a peek has found any intent.
    pub fn has_met_lock(&self) -> bool {
        !self.busy.is_empty()
    }

    /// The size of the copies and their pages.
    pub fn bytes(&self) -> usize {
        self.image_bytes + self.page_bytes
    }

    /// The size of the copies alone.
    pub fn image_bytes(&self) -> usize {
        self.image_bytes
    }

    /// Reserves the memory of the copies and their pages.
    pub fn reserve<H: BatchHost>(&self, host: &H) -> Result<(), CallFailure<H::Error>> {
        if host.try_reserve_memory(self.bytes()) { Ok(()) } else { Err(CallFailure::NoMemory) }
    }

    /// Forgets all copies and locks, so that the keys are peeked at again.
    pub fn forget(&mut self) {
        self.snapshot.sources.clear();
        self.digests.clear();
        self.held.clear();
        self.image_bytes = 0;
        self.page_bytes = 0;
    }

    /// Records that the current run has locked a key with the guessed content.
    pub fn hold(&mut self, key: Key) {
        self.held.insert(key);
    }

    /// Replaces the copy of a key. Returns false, and changes nothing, if the image is malformed.
    pub fn adopt(&mut self, key: &Key, image: &Image) -> bool {
        let Some(content) = image.decode() else { return false };
        let source = self.snapshot.sources.get_or_insert_default(key.clone());
        source.copy = Arc::new(content);
        source.pages.cached = image.pages.clone();
        self.digests.insert(key.clone(), image.digest());
        self.image_bytes += image.bytes();
        if image.is_locked {
            self.busy.insert(key.clone());
        }
        true
    }

    /// Peeks at those of the keys that have no copy.
    pub async fn peek<H: BatchHost>(
        &mut self,
        host: &H,
        keys: impl IntoIterator<Item = &Key>,
    ) -> Result<(), CallFailure<H::Error>> {
        let unknown: BTreeSet<&Key> = keys.into_iter().filter(|key| !self.has(key)).collect();
        for wave in Vec::from_iter(unknown).chunks(WAVE_MAX) {
            let parts = wave.iter().map(|key| part(key, PieceCommand::Peek)).collect();
            for (key, result) in wave.iter().zip(host.send(parts, PEEK_TIMEOUT).await) {
                if !matches!(result.as_deref(), Ok([Reply::Image(image)]) if self.adopt(key, image)) {
                    self.adopt(key, &Image::default());
                }
            }
            if self.image_bytes > REPLY_BYTES_MAX {
                return Err(CallFailure::TooLarge(TransactionLimit::ReplyBytes));
            }
            self.reserve(host)?;
        }
        Ok(())
    }

    /// Loads pages at which an evaluation has faulted: at least some of each wave of collections.
    pub async fn load<H: BatchHost>(
        &mut self,
        host: &H,
        faults: PageFaults,
    ) -> Result<(), LoadError<H::Error>> {
        self.loads += 1;
        let mut steps = Vec::new();
        for (key, mut pages) in faults {
            if self.loads > LOADS_BEFORE_WHOLE {
                pages.extend(self.unloaded_if_moderate(&key));
            }
            while !pages.is_empty() {
                let step = one_step(pages.iter().copied());
                step.iter().for_each(|page| _ = pages.remove(page));
                steps.push((key.clone(), step));
            }
        }
        self.page_bytes +=
            steps.iter().flat_map(|(_, step)| step).map(|page| page.bytes as usize).sum::<usize>();
        if self.page_bytes > PAGE_BYTES_MAX {
            return Err(LoadError::Failed(CallFailure::TooLarge(TransactionLimit::ReplyBytes)));
        }
        self.reserve(host).map_err(LoadError::Failed)?;
        for wave in steps.chunks(WAVE_MAX) {
            let parts = wave.iter().map(|(key, step)| part(key, PieceCommand::Load(step.clone()))).collect();
            for ((key, step), result) in wave.iter().zip(host.send(parts, LOAD_TIMEOUT).await) {
                let replies = result.map_err(|error| LoadError::Failed(CallFailure::Request(error.error)))?;
                self.add_pages(key, step, &replies)?;
            }
        }
        Ok(())
    }

    fn add_pages<E>(&mut self, key: &Key, step: &[PageRef], replies: &[Reply]) -> Result<(), LoadError<E>> {
        if let ([Reply::Pages(loaded)], Some(source)) = (replies, self.snapshot.sources.get_mut(key)) {
            let pages = step.iter().filter_map(|reference| loaded.get(&reference.id));
            pages.for_each(|page| source.pages.pinned.insert(page.clone()));
            return Ok(());
        }
        if !self.held.contains(key) {
            // The guess is outdated. Not a plain read of the root, which would wait for an intent without
            // wounding it. A guess that is certainly wrong gets the root together with the lock.
            self.adopt(key, &Image::default());
            return Ok(());
        }
        let digest = self.digest(key);
        if self.incomplete.contains(&digest) {
            return Err(LoadError::Failed(CallFailure::LostPage));
        }
        self.incomplete.push(digest);
        Err(LoadError::Swept)
    }

    /// The missing pages directly below the loaded ones, unless the collection is too large to load whole.
    fn unloaded_if_moderate(&self, key: &Key) -> Vec<PageRef> {
        let Some(source) = self.snapshot.sources.get(key) else { return Vec::new() };
        let Some(entry) = &source.copy.entry else { return Vec::new() };
        if entry.value.payload_bytes() > WHOLE_BYTES_MAX {
            return Vec::new();
        }
        unloaded(source.copy.tree(), &source.pages)
    }
}

fn unloaded(root: Option<PageRef>, pages: &Pages) -> Vec<PageRef> {
    let mut unvisited = Vec::from_iter(root);
    let mut missing = Vec::new();
    while let Some(reference) = unvisited.pop() {
        match pages.get(&reference.id) {
            Some(page) => unvisited.extend(page.references()),
            None => missing.push(reference),
        }
    }
    missing
}

/// A request with one read.
pub(super) fn part(key: &Key, read: PieceCommand) -> Part {
    Part { key: key.clone(), commands: vec![Command::Piece(read)] }
}
