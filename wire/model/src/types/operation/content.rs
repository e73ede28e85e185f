//! Decodes an [`Image`], and evaluates commands on it.
//!
//! Invariant (I-70): a command that lacks pages reports them, and its result is then invalid.

use super::image::{FLAG_EXPIRES, FLAG_TREE, flags};
use super::{Command, Entry, Environment, Image, Reply, Revision, apply_over, execute_over, read_value};
use crate::encoding::ByteReader;
use crate::types::pages::{BaseLayers, Layer, PageRef, Pages};
use alloc::collections::BTreeSet;

/// A decoded [`Image`], which commands can read and change.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DecodedImage {
    /// `None` for an absent key.
    pub entry: Option<Entry>,
    tree: Option<PageRef>,
    frozen: Layer,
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
        is_canonical.then_some(DecodedImage { entry: Some(entry), tree, frozen })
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
        let (reply, _) = apply_over(command, self.entry.as_ref(), &base, environment);
        (reply, base.into_faults())
    }

    /// Like [`DecodedImage::read`], for any command. It also returns whether the command has changed the key.
    pub fn execute(
        &mut self,
        command: &Command,
        pages: &Pages,
        environment: &Environment,
    ) -> (Reply, BTreeSet<PageRef>, bool) {
        let base = BaseLayers::new(self.tree, Some(&self.frozen), pages);
        let (reply, revision) = execute_over(command, &mut self.entry, &base, environment);
        (reply, base.into_faults(), revision.is_some())
    }

    /// The root of the collection's tree, if it has one.
    pub fn tree(&self) -> Option<PageRef> {
        self.tree
    }
}
