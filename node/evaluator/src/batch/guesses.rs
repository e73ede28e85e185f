//! A batch's knowledge of its keys: images from peeks, reads and locks, and the pages that they need.
//!
//! Invariant (I-65): the digest of a key is that of its copy in the snapshot. A key without a copy is guessed
//! to be absent, so a peek that fails only costs time.

use super::host::{BatchHost, CallFailure};
use super::lease::Lease;
use crate::footprint::PageFaults;
use crate::snapshot::LoadedKeys;
use anser_model::Key;
use anser_model::types::operation::{Command, Image, ImageDigest, Inspection, PieceCommand, Reply};
use anser_model::types::pages::{PageRef, Pages, one_step};
use anser_proto::consensus::limits::{REPLY_BYTES_MAX, TransactionLimit};
use anser_proto::drivers::transaction::{Part, first_lease_ms};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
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
/// Before that, a collection is loaded whole if the evaluation has run this many commands for each of its
/// MiB. Repeating them would cost more than the load.
const COMMANDS_PER_WHOLE_MIB: usize = 1024;
/// After this many loads, a collection of the size of the longest reply is loaded whole too. A range finds
/// only one missing branch per evaluation, and a tree with long names has hundreds.
const LOADS_BEFORE_LARGE_WHOLE: usize = 16;
/// The pages of a collection have at most about this multiple of its size. A sorted set has two tuples for
/// each member.
const PAGE_BYTES_FACTOR: usize = 3;
/// Most levels of such a collection that are loaded between two evaluations.
const LEVELS_MAX: usize = 16;
/// The memory of a copy besides its key and its image.
const COPY_OVERHEAD_BYTES: usize = 256;
/// A batch is *large* beyond this number of keys, or this size. It then gets time for as long as it advances.
pub(super) const LARGE_KEYS: usize = 1024;
pub(super) const LARGE_BYTES: usize = 4 << 20;

/// Why pages could not be loaded.
pub(super) enum LoadError<E> {
    /// A flush has replaced the tree of a locked key, and its pages are deleted. The run must start again.
    Swept,
    Failed(CallFailure<E>),
}

/// What is known about the copy of a key.
struct Guess {
    digest: ImageDigest,
    image_bytes: usize,
    counted_bytes: usize,
    /// The state in which a quorum read has found this content.
    inspection: Option<Inspection>,
}

pub(super) struct Guesses {
    pub snapshot: LoadedKeys,
    /// Peeks and loads renew it too, since they can take most of a large run's time.
    pub lease: Rc<Lease>,
    guesses: BTreeMap<Key, Guess>,
    /// The keys that must be locked even if they are only read.
    contested: BTreeSet<Key>,
    /// The keys whose copies were read under the locks of the current run.
    held: BTreeSet<Key>,
    /// The keys that were seen with the intent of a primary, whose transaction is undecided.
    busy: BTreeSet<Key>,
    /// The keys that were seen with the intent of a secondary. Its transaction has usually committed, and its
    /// release waits for the key's next request.
    unreleased: BTreeSet<Key>,
    /// The locked contents that have lacked a page.
    incomplete: Vec<ImageDigest>,
    image_bytes: usize,
    /// The [part](Image::counted_bytes) of that size that is limited.
    counted_bytes: usize,
    overhead_bytes: usize,
    page_bytes: usize,
    loads: usize,
}

impl Guesses {
    pub fn new() -> Guesses {
        Guesses {
            snapshot: LoadedKeys { is_open: true, ..LoadedKeys::default() },
            lease: Rc::default(),
            guesses: BTreeMap::new(),
            contested: BTreeSet::new(),
            held: BTreeSet::new(),
            busy: BTreeSet::new(),
            unreleased: BTreeSet::new(),
            incomplete: Vec::new(),
            image_bytes: 0,
            counted_bytes: 0,
            overhead_bytes: 0,
            page_bytes: 0,
            loads: 0,
        }
    }

    pub fn has(&self, key: &Key) -> bool {
        self.guesses.contains_key(key)
    }

    /// The digest of the content that evaluations see.
    pub fn digest(&self, key: &Key) -> ImageDigest {
        self.guesses.get(key).map_or_else(|| Image::default().digest(), |guess| guess.digest)
    }

    /// The result of the key's first pass, if that has seen its current copy.
    pub fn inspection(&self, key: &Key) -> Option<Inspection> {
        self.guesses.get(key)?.inspection
    }

    /// Records the result of a key's first pass, or that it needs another.
    pub fn record_inspection(&mut self, key: &Key, inspection: Option<Inspection>) {
        if let Some(guess) = self.guesses.get_mut(key) {
            guess.inspection = inspection;
        }
    }

    /// Records that a key must be locked even if it is only read.
    pub fn contest(&mut self, key: Key) {
        self.contested.insert(key);
    }

    /// Contests the [busy](Guesses::is_busy) keys.
    pub fn contest_busy_keys(&mut self) {
        self.contested.extend(self.busy.iter().cloned());
    }

    pub fn is_contested(&self, key: &Key) -> bool {
        self.contested.contains(key)
    }

    pub fn has_contested(&self) -> bool {
        !self.contested.is_empty()
    }

    pub fn is_large(&self) -> bool {
        self.guesses.len() > LARGE_KEYS || self.bytes() > LARGE_BYTES
    }

    /// Whether a peek has found the intent of a primary on this key.
    pub fn is_busy(&self, key: &Key) -> bool {
        self.busy.contains(key)
    }

    /// Whether a peek has found the intent of a secondary on this key.
    pub fn is_unreleased(&self, key: &Key) -> bool {
        self.unreleased.contains(key)
    }

    /// Whether a peek has found any intent.
    pub fn has_met_lock(&self) -> bool {
        !self.busy.is_empty() || !self.unreleased.is_empty()
    }

    /// The memory of the copies and their pages.
    pub fn bytes(&self) -> usize {
        self.image_bytes + self.overhead_bytes + self.page_bytes
    }

    /// The size of the copies alone.
    pub fn image_bytes(&self) -> usize {
        self.image_bytes
    }

    /// The size of the loaded pages.
    pub fn page_bytes(&self) -> usize {
        self.page_bytes
    }

    /// Reserves the memory of the copies and their pages.
    pub fn reserve<H: BatchHost>(&self, host: &H) -> Result<(), CallFailure<H::Error>> {
        if host.try_reserve_memory(self.bytes()) { Ok(()) } else { Err(CallFailure::NoMemory) }
    }

    /// Forgets all copies and locks, so that the keys are peeked at again.
    pub fn forget(&mut self) {
        self.snapshot.sources.clear();
        self.guesses.clear();
        self.held.clear();
        self.image_bytes = 0;
        self.counted_bytes = 0;
        self.overhead_bytes = 0;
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
        let guess = Guess {
            digest: image.digest(),
            image_bytes: image.bytes(),
            counted_bytes: image.counted_bytes(),
            inspection: None,
        };
        self.image_bytes += guess.image_bytes;
        self.counted_bytes += guess.counted_bytes;
        match self.guesses.insert(key.clone(), guess) {
            Some(replaced) => {
                self.image_bytes -= replaced.image_bytes;
                self.counted_bytes -= replaced.counted_bytes;
            }
            None => self.overhead_bytes += COPY_OVERHEAD_BYTES + key.as_bytes().len(),
        }
        if image.is_secondary {
            self.unreleased.insert(key.clone());
        } else if image.is_locked {
            self.busy.insert(key.clone());
        }
        true
    }

    /// Peeks at those of the keys that have no copy. Returns whether one of them seems to exist.
    pub async fn peek<H: BatchHost>(
        &mut self,
        host: &H,
        keys: impl IntoIterator<Item = &Key>,
    ) -> Result<bool, CallFailure<H::Error>> {
        let unknown: BTreeSet<&Key> = keys.into_iter().filter(|key| !self.has(key)).collect();
        self.lease.lengthen(first_lease_ms(self.guesses.len() + unknown.len()));
        let known_bytes = self.image_bytes;
        // In an outage, each further wave would take another timeout.
        let mut is_answered = true;
        for wave in Vec::from_iter(unknown).chunks(WAVE_MAX) {
            let parts = wave.iter().map(|key| part(key, PieceCommand::Peek)).collect();
            let results =
                if is_answered { self.lease.send(host, parts, PEEK_TIMEOUT).await } else { Vec::new() };
            is_answered = results.iter().any(Result::is_ok);
            let mut results = results.into_iter();
            for key in wave {
                let replies = results.next().and_then(Result::ok);
                if !matches!(replies.as_deref(), Some([Reply::Image(image)]) if self.adopt(key, image)) {
                    self.adopt(key, &Image::default());
                }
            }
            if self.counted_bytes > REPLY_BYTES_MAX {
                return Err(CallFailure::TooLarge(TransactionLimit::ReplyBytes));
            }
            self.reserve(host)?;
        }
        Ok(self.image_bytes > known_bytes)
    }

    /// Loads the pages at which an evaluation has faulted after so many commands.
    pub async fn load<H: BatchHost>(
        &mut self,
        host: &H,
        mut faults: PageFaults,
        commands: usize,
    ) -> Result<(), LoadError<H::Error>> {
        self.loads += 1;
        let page_bytes_left = PAGE_BYTES_MAX.saturating_sub(self.page_bytes);
        let whole_bytes_max = whole_bytes_max(self.loads, commands, page_bytes_left / faults.len().max(1));
        let keys = Vec::from_iter(faults.keys().cloned());
        for _ in 0..LEVELS_MAX {
            for key in &keys {
                faults.entry(key.clone()).or_default().extend(self.unloaded_within(key, whole_bytes_max));
            }
            if faults.values().all(BTreeSet::is_empty) {
                break;
            }
            self.load_pages(host, std::mem::take(&mut faults)).await?;
        }
        Ok(())
    }

    async fn load_pages<H: BatchHost>(
        &mut self,
        host: &H,
        wanted: PageFaults,
    ) -> Result<(), LoadError<H::Error>> {
        let mut steps = Vec::new();
        for (key, mut pages) in wanted {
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
            let results = self.lease.send(host, parts, LOAD_TIMEOUT).await;
            for ((key, step), result) in wave.iter().zip(results) {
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
            // Only a lock can tell a swept page from a lost one.
            if self.inspection(key).is_some() {
                self.contest(key.clone());
            }
            // The guess is outdated. Not a plain read of the root, which would wait for an intent without
            // wounding it. A guess that is certainly wrong gets the root with its lock or inspection.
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

    /// The missing pages directly below the loaded ones, unless the collection exceeds `bytes_max`.
    fn unloaded_within(&self, key: &Key, bytes_max: usize) -> Vec<PageRef> {
        let Some(source) = self.snapshot.sources.get(key) else { return Vec::new() };
        let Some(entry) = &source.copy.entry else { return Vec::new() };
        if entry.value.payload_bytes() > bytes_max || source.copy.has_range_tombstones() {
            return Vec::new();
        }
        unloaded(source.copy.tree(), &source.pages)
    }
}

/// The size up to which the load with this number fetches a whole collection, whose pages may take
/// `page_bytes_max`.
fn whole_bytes_max(load: usize, commands: usize, page_bytes_max: usize) -> usize {
    let worthwhile_bytes = if load > LOADS_BEFORE_LARGE_WHOLE {
        REPLY_BYTES_MAX
    } else if load > LOADS_BEFORE_WHOLE {
        WHOLE_BYTES_MAX
    } else {
        WHOLE_BYTES_MAX.min((commands / COMMANDS_PER_WHOLE_MIB) << 20)
    };
    // Pages that the call may never use must not make it exceed the limit on pages.
    worthwhile_bytes.min(page_bytes_max / PAGE_BYTES_FACTOR)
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

#[cfg(test)]
mod tests {
    use super::whole_bytes_max;

    #[test]
    fn larger_collections_are_loaded_whole_as_repetitions_cost_more() {
        let cases =
            [(1, 10, 256, 0), (1, 5000, 256, 4), (9, 10, 256, 16), (17, 10, 256, 64), (17, 10, 90, 30)];
        for (load, commands, pages_mib, expected_mib) in cases {
            assert_eq!(whole_bytes_max(load, commands, pages_mib << 20), expected_mib << 20);
        }
    }

    #[test]
    fn collection_is_not_loaded_whole_beyond_its_share_of_the_pages() {
        for (load, commands) in [(1, 20_000), (9, 10), (17, 10)] {
            assert_eq!(whole_bytes_max(load, commands, 12 << 20), 4 << 20);
        }
    }
}
