//! Decides the content that each key of one keyspace has in a snapshot.
//!
//! Invariant: a draft is installed exactly if the snapshot has its transaction's commit record. The record
//! may be in any key, so a key with a draft waits for the end of the keyspace. Expiry is judged afterwards,
//! since a draft can replace an expired value or be expired itself.
//!
//! Deliberately absent: reading a key twice. Another quorum of pins may have another undecided proposal.
//!
//! I-311: at an exact point, one answer gives a primary its content and decides its drafts.

mod exact;

pub use exact::{ExactResolver, ResolvedChange};

use crate::queries::snapshot::{PinnedDraft, PinnedKey};
use alloc::collections::{BTreeSet, VecDeque};
use anser_model::Key;
use anser_model::types::operation::{DecodedImage, TransactionId};

/// Most memory for the commit records and the deferred keys of one keyspace.
pub const UNRESOLVED_BYTES_MAX: usize = 256 << 20;
/// The memory of a commit record or a deferred key, beyond its payload.
const OVERHEAD_BYTES: usize = 128;

/// The reason why a snapshot cannot be read further.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unresolvable {
    /// The unfinished transactions exceed [`UNRESOLVED_BYTES_MAX`].
    #[error("its unfinished transactions exceed {} MiB", UNRESOLVED_BYTES_MAX >> 20)]
    TooManyTransactions,
    /// A node sent a value or a page that cannot be decoded.
    #[error("a node sent an invalid value or page")]
    Malformed,
}

/// A key that exists in the snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResolvedKey {
    /// The key.
    pub key: Key,
    /// The content, which has an entry. Read it with a [`ContentReader`](super::ContentReader).
    pub content: DecodedImage,
}

/// The transactions of one keyspace that were unfinished at the cut.
#[derive(Debug)]
pub struct Resolver {
    cut_time_ms: u64,
    commits: BTreeSet<TransactionId>,
    deferred: VecDeque<PinnedKey>,
    bytes_left: usize,
}

impl Resolver {
    /// Starts a keyspace.
    pub fn new(cut_time_ms: u64) -> Resolver {
        Resolver {
            cut_time_ms,
            commits: BTreeSet::new(),
            deferred: VecDeque::new(),
            bytes_left: UNRESOLVED_BYTES_MAX,
        }
    }

    /// Takes the next key of the keyspace. Returns `None` if the key does not exist, or is deferred.
    pub fn observe(&mut self, pinned: PinnedKey) -> Result<Option<ResolvedKey>, Unresolvable> {
        self.reserve(pinned.commits.len() * OVERHEAD_BYTES)?;
        self.commits.extend(&pinned.commits);
        let Some(draft) = &pinned.draft else { return self.resolve(pinned) };
        let bytes = pinned.key.as_bytes().len() + pinned.content.bytes() + draft.content.bytes();
        self.reserve(OVERHEAD_BYTES + bytes)?;
        self.deferred.push_back(pinned);
        Ok(None)
    }

    /// The next deferred key that exists. Call it only after all keys of the keyspace have been observed.
    pub fn next_deferred(&mut self) -> Result<Option<ResolvedKey>, Unresolvable> {
        while let Some(pinned) = self.deferred.front() {
            // A key that fails stays deferred, so that a scan can read it instead.
            let resolved = self.resolve(pinned.clone())?;
            self.deferred.pop_front();
            if resolved.is_some() {
                return Ok(resolved);
            }
        }
        Ok(None)
    }

    /// The keys that are still deferred.
    pub fn deferred_keys(&self) -> impl Iterator<Item = &Key> {
        self.deferred.iter().map(|pinned| &pinned.key)
    }

    fn resolve(&self, pinned: PinnedKey) -> Result<Option<ResolvedKey>, Unresolvable> {
        let image = match pinned.draft {
            Some(PinnedDraft { transaction, content }) if self.commits.contains(&transaction) => content,
            Some(_) | None => pinned.content,
        };
        let content = image.decode().ok_or(Unresolvable::Malformed)?;
        let exists = content.entry.as_ref().is_some_and(|entry| !entry.is_expired(self.cut_time_ms));
        Ok(exists.then_some(ResolvedKey { key: pinned.key, content }))
    }

    fn reserve(&mut self, bytes: usize) -> Result<(), Unresolvable> {
        self.bytes_left = self.bytes_left.checked_sub(bytes).ok_or(Unresolvable::TooManyTransactions)?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::queries::snapshot::ExactKey;
    use anser_model::state::register::Register;
    use anser_model::types::operation::{Entry, Image, Revision, Value};
    use anser_model::types::pages::Pages;

    const CUT_MS: u64 = 1000;
    const COMMITTED: TransactionId = TransactionId([1; 16]);
    const ABORTED: TransactionId = TransactionId([2; 16]);

    fn image(value: &'static str, expires_at_ms: Option<u64>) -> Image {
        let entry = Entry { value: Value::Bytes(value.into()), revision: Revision(1), expires_at_ms };
        Image::of(Some(&entry), &Register::default().base(&Pages::default()))
    }

    fn plain(key: &'static str, content: Image) -> PinnedKey {
        PinnedKey { position: 0, key: Key::new(key).unwrap(), content, draft: None, commits: Vec::new() }
    }

    fn locked(key: &'static str, content: Image, transaction: TransactionId, draft: Image) -> PinnedKey {
        PinnedKey { draft: Some(PinnedDraft { transaction, content: draft }), ..plain(key, content) }
    }

    /// A primary that its own transaction has deleted.
    fn primary() -> PinnedKey {
        PinnedKey { commits: vec![COMMITTED], ..plain("primary", Image::default()) }
    }

    /// The keys that exist, as `key=value`.
    fn resolve(keys: Vec<PinnedKey>) -> Vec<String> {
        let mut resolver = Resolver::new(CUT_MS);
        let mut found: Vec<_> = keys.into_iter().filter_map(|key| resolver.observe(key).unwrap()).collect();
        found.extend(core::iter::from_fn(|| resolver.next_deferred().unwrap()));
        let text = |ResolvedKey { key, content }| {
            format!("{key}={}", String::from_utf8_lossy(&content.entry.unwrap().value.render()))
        };
        found.into_iter().map(text).collect()
    }

    #[test]
    fn draft_is_installed_exactly_if_its_record_is_anywhere_in_the_keyspace() {
        let keys = vec![
            locked("before", image("old", None), COMMITTED, image("new", None)),
            locked("deleted", image("old", None), COMMITTED, Image::default()),
            primary(),
            locked("created", Image::default(), COMMITTED, image("new", None)),
            locked("aborted", image("old", None), ABORTED, image("new", None)),
            locked("never", Image::default(), ABORTED, image("new", None)),
            plain("free", image("old", None)),
        ];
        assert_eq!(resolve(keys), ["free=old", "before=new", "created=new", "aborted=old"]);
    }

    #[test]
    fn expiry_is_judged_at_the_cut_after_the_draft_is_decided() {
        let keys = vec![
            plain("expired", image("old", Some(CUT_MS))),
            plain("expiring", image("old", Some(CUT_MS + 1))),
            locked("renewed", image("old", Some(CUT_MS)), COMMITTED, image("new", None)),
            locked("shortened", image("old", None), COMMITTED, image("new", Some(CUT_MS))),
            primary(),
        ];
        assert_eq!(resolve(keys), ["expiring=old", "renewed=new"]);
    }

    fn free(pinned: PinnedKey) -> ExactKey {
        ExactKey { pinned, primary: None }
    }

    fn secondary(key: &'static str, primary: &'static str, transaction: TransactionId) -> ExactKey {
        let pinned = locked(key, image("old", None), transaction, image("new", None));
        ExactKey { pinned, primary: Some(Key::new(primary).unwrap()) }
    }

    /// The changes of an exact point, as `key=value` or `-key`. It must ask for exactly these primaries.
    fn exact_point(listed: Vec<ExactKey>, primaries: Vec<ExactKey>) -> Vec<String> {
        let mut resolver = ExactResolver::new(CUT_MS);
        let mut found: Vec<_> = listed.into_iter().filter_map(|key| resolver.observe(key).unwrap()).collect();
        for primary in primaries {
            assert!(resolver.missing_primaries().eq([&primary.pinned.key]));
            resolver.defer(primary).unwrap();
        }
        assert_eq!(resolver.missing_primaries().count(), 0);
        found.extend(core::iter::from_fn(|| resolver.next_deferred().unwrap()));
        let text = |ResolvedChange { key, content }| match content.and_then(|content| content.entry) {
            Some(entry) => format!("{key}={}", String::from_utf8_lossy(&entry.value.render())),
            None => format!("-{key}"),
        };
        found.into_iter().map(text).collect()
    }

    #[test]
    fn exact_point_deletes_absent_and_expired_keys() {
        let erased = ExactKey::of(0, Key::new("erased").unwrap(), &Register::default());
        let listed = vec![erased, free(plain("expired", image("old", Some(CUT_MS))))];
        assert_eq!(exact_point(listed, Vec::new()), ["-erased", "-expired"]);
    }

    #[test]
    fn exact_point_follows_unchanged_primaries() {
        let mut first = secondary("b", "c", ABORTED);
        first.pinned.commits.push(COMMITTED);
        let primaries = vec![first, free(plain("c", Image::default()))];
        assert_eq!(exact_point(vec![secondary("a", "b", COMMITTED)], primaries), ["a=new", "b=old", "-c"]);
    }

    #[test]
    fn exact_point_takes_a_primary_and_its_decision_from_one_answer() {
        let listed = vec![free(primary()), secondary("a", "primary", COMMITTED)];
        let uncommitted = free(plain("primary", image("old", None)));
        assert_eq!(exact_point(listed, vec![uncommitted]), ["-primary", "a=old", "primary=old"]);
        let cycle = vec![secondary("a", "b", COMMITTED), secondary("b", "a", ABORTED)];
        assert_eq!(exact_point(cycle, Vec::new()), ["a=old", "b=old"]);
    }

    #[test]
    fn memory_for_unfinished_transactions_is_bounded() {
        let mut resolver = Resolver { bytes_left: 3 * OVERHEAD_BYTES, ..Resolver::new(CUT_MS) };
        let waiting = |key| locked(key, image("old", None), COMMITTED, image("new", None));
        assert_eq!(resolver.observe(primary()), Ok(None));
        assert_eq!(resolver.observe(waiting("first")), Ok(None));
        assert_eq!(resolver.observe(waiting("second")), Err(Unresolvable::TooManyTransactions));
        assert!(resolver.deferred_keys().eq([&Key::new("first").unwrap()]));
    }
}
