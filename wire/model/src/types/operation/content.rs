//! Decodes an [`Image`], and evaluates commands on it.
//!
//! Invariant (I-70): a command that lacks pages reports them, and its result is then invalid.

use super::apply::{all_elements, apply_within};
use super::image::{FLAG_EXPIRES, FLAG_TREE, flags};
use super::{
    Command, DRAFT_EXTRA_BYTES, Entry, Environment, Image, Kind, Paged, Reply, Revision, Value, execute_over,
    read_value,
};
use crate::encoding::ByteReader;
use crate::types::pages::{BaseLayers, Layer, PageExtensions, PageRef, Pages};
use alloc::borrow::Cow;
use alloc::boxed::Box;
use alloc::collections::BTreeSet;

/// Most bytes of elements that a read of an image returns. It exceeds the limit at a replica, since the reply
/// is never sent between nodes, and no replica repeats a read.
const IMAGE_READ_BYTES_MAX: usize = 96 << 20;
/// A longer map, set or sorted set becomes a layer of edits before a write. An insertion into an unpaged one
/// moves half of its elements, so filling it would take quadratic time.
const UNLAYERED_LENGTH_MAX: usize = 8192;

/// A decoded [`Image`], which commands can read and change.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DecodedImage {
    /// `None` for an absent key.
    pub entry: Option<Entry>,
    tree: Option<PageRef>,
    frozen: Layer,
    /// Whether the value is paged only in this copy, over no tuples.
    is_layered: bool,
}

/// The limits that an evaluation assumes for the edits of a large collection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EditLimits {
    /// The most that a replica may grant. One that grants less rejects the write and its transaction.
    Largest,
    /// Those that a replica grants whatever flush is pending.
    Certain,
    /// Those of a cluster before protocol 7.
    Unextended,
}

impl Image {
    /// `None` if the image is malformed.
    pub fn decode(&self) -> Option<DecodedImage> {
        if self.encoded.is_empty() {
            return Some(DecodedImage::default());
        }
        let keep = |part: &[u8]| self.encoded.slice_ref(part);
        let reader = &mut ByteReader::new(&self.encoded);
        let found = reader.byte()?;
        let revision = Revision(reader.u64()?);
        let expires_at_ms = if found & FLAG_EXPIRES == 0 { None } else { Some(reader.canonical_varint()?) };
        let entry = Entry { value: read_value(reader, keep)?, revision, expires_at_ms };
        let is_paged = entry.value.is_paged();
        let tree = if is_paged && found & FLAG_TREE != 0 { Some(PageRef::read(reader)?) } else { None };
        let frozen = if is_paged { Layer::read(reader, keep)? } else { Layer::new() };
        let is_canonical = flags(&entry, tree) == found && reader.rest().is_empty();
        is_canonical.then_some(DecodedImage { entry: Some(entry), tree, frozen, is_layered: false })
    }
}

impl DecodedImage {
    /// The content of a key that is absent, or whose value is not paged.
    pub fn unpaged(entry: Option<Entry>) -> DecodedImage {
        DecodedImage { entry, ..DecodedImage::default() }
    }

    /// Evaluates a read. Returns its reply, which is invalid if it also returns the pages that it lacked.
    pub fn read(
        &self,
        command: &Command,
        pages: &Pages,
        environment: &Environment,
    ) -> (Reply, BTreeSet<PageRef>) {
        let base = BaseLayers::new(self.tree, Some(&self.frozen), pages);
        let (reply, _) = apply_within(command, self.entry.as_ref(), &base, environment, IMAGE_READ_BYTES_MAX);
        (reply, base.into_faults())
    }

    /// Like [`DecodedImage::read`], for any command. It also returns whether the command has changed the key.
    pub fn execute(
        &mut self,
        command: &Command,
        pages: &Pages,
        environment: &Environment,
        limits: EditLimits,
    ) -> (Reply, BTreeSet<PageRef>, bool) {
        if limits == EditLimits::Largest && environment.can_page {
            self.layer_long_collection();
        }
        let mut base = BaseLayers::new(self.tree, Some(&self.frozen), pages);
        base.extensions = (limits != EditLimits::Unextended).then(PageExtensions::default);
        base.extra_edits_bytes = if limits == EditLimits::Largest { DRAFT_EXTRA_BYTES } else { 0 };
        let (reply, revision) = execute_over(command, &mut self.entry, &base, environment);
        (reply, base.into_faults(), revision.is_some())
    }

    fn layer_long_collection(&mut self) {
        let Some(Entry { value, .. }) = &mut self.entry else { return };
        let Value::Collection(collection) = value else { return };
        let is_scattered = matches!(collection.kind(), Kind::Map | Kind::Set | Kind::SortedSet);
        if is_scattered && collection.len() > UNLAYERED_LENGTH_MAX {
            *value = Value::Paged(Box::new(Paged::of(collection)));
            // They belong to a value that an earlier command has replaced.
            self.tree = None;
            self.frozen = Layer::new();
            self.is_layered = true;
        }
    }

    /// The key's content, which is paged only if the same commands would leave it paged at a replica.
    pub fn replicated_entry(&self) -> Option<Cow<'_, Entry>> {
        let entry = self.entry.as_ref()?;
        let (Value::Paged(paged), true) = (&entry.value, self.is_layered) else {
            return Some(Cow::Borrowed(entry));
        };
        let elements = all_elements(paged, &BaseLayers::new(None, None, &Pages::default()));
        Some(Cow::Owned(Entry { value: Value::Collection(elements), ..*entry }))
    }

    /// Whether the tree may be far larger than the collection, until a flush drops what is hidden.
    pub fn has_range_tombstones(&self) -> bool {
        let has_own = |entry: &Entry| matches!(&entry.value, Value::Paged(it) if it.edits.has_tombstones());
        self.frozen.has_tombstones() || self.entry.as_ref().is_some_and(has_own)
    }

    /// The root of the collection's tree, if it has one.
    pub fn tree(&self) -> Option<PageRef> {
        self.tree
    }
}
