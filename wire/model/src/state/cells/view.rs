//! The value that a key state represents at a given time.
//!
//! An element is its newest entry plus its unspent shares. The entries of a string are the key's versions.
//! Types that were created concurrently are all kept: commands see the first, and a plain get sees all.
//!
//! Invariant (I-271): a sketch is the union of all its entries, and of the newest version if that is one.

use super::{Cell, CellDot, Cells, Content, Share, number};
use crate::hlc::Hlc;
use crate::id::{Dot, DotAuthor, InstanceId, NodeId};
use crate::state::{KeyState, Version};
use crate::types::operation::{
    Collection, Command, Entry, Environment, Kind, Reply, Revision, Value, apply, run_request,
};
use crate::types::sketch::Sketch;
use alloc::vec::Vec;
use bytes::Bytes;
use core::iter;

/// One of the values that a plain get returns.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShownValue {
    /// A string, a counter as decimal text, or a collection as JSON.
    pub value: Bytes,
    /// The dot of a version. A counter or collection has none, and gets one that is derived from the latest
    /// update of the key.
    pub dot: Dot,
    /// The time of the write, as Unix time in milliseconds.
    pub written_at_ms: u64,
    /// The expiry time, as Unix time in milliseconds.
    pub expires_at_ms: Option<u64>,
}

/// The sum of the live cells of one element.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ElementSum<'a> {
    /// The content of the newest entry.
    entry: Option<&'a [u8]>,
    /// The sum of the unspent shares, if there are any.
    shares: Option<i128>,
}

impl<'a> ElementSum<'a> {
    /// An element without cells. A string starts with the content of its newest version.
    pub fn new(entry: Option<&'a [u8]>) -> ElementSum<'a> {
        ElementSum { entry, shares: None }
    }

    /// Adds a live cell. Cells must be added in order.
    pub fn add(&mut self, cell: &Cell<'a>) {
        match cell.content {
            Content::Entry(content) => self.entry = Some(content),
            Content::Share(Share { added, reset }) => {
                self.shares =
                    Some(self.shares.unwrap_or(0).wrapping_add(added.units.wrapping_sub(reset.units)));
            }
        }
    }

    /// The entry plus the shares; `None` if the entry is not a number.
    pub fn number(&self, kind: Kind) -> Option<i128> {
        let base = self.entry.map_or(Some(0), |content| number::parse(kind, content))?;
        Some(base.wrapping_add(self.shares.unwrap_or(0)))
    }

    /// The content, if shares contribute to it.
    fn counted(&self, kind: Kind) -> Option<Bytes> {
        if self.shares.is_some() { self.number(kind).map(|units| number::format(kind, units)) } else { None }
    }
}

impl Cells {
    /// The names and sums of the elements of one type.
    fn elements(&self, kind: Kind, swept: Hlc) -> impl Iterator<Item = (&[u8], ElementSum<'_>)> {
        let mut cells = self.iter().filter(move |cell| cell.kind == kind && cell.is_live(swept)).peekable();
        iter::from_fn(move || {
            let first = cells.next()?;
            let mut element = ElementSum::default();
            element.add(&first);
            while let Some(cell) = cells.next_if(|cell| cell.name == first.name) {
                element.add(&cell);
            }
            Some((first.name, element))
        })
    }

    /// The entries of the key's string. There are several only after concurrent updates.
    fn sketches(&self, swept: Hlc) -> impl Iterator<Item = &[u8]> {
        // The summary spares a collection the pass over its cells.
        let has_string = self.summary.kinds(swept).any(|kind| kind == Kind::String);
        has_string.then(|| self.iter()).into_iter().flatten().filter_map(move |cell| match cell.content {
            Content::Entry(sketch) if cell.kind == Kind::String && cell.is_live(swept) => Some(sketch),
            Content::Entry(_) | Content::Share(_) => None,
        })
    }

    /// Names and contents share the cells' buffer.
    fn collection(&self, kind: Kind, swept: Hlc) -> Collection {
        let mut collection = Collection::new(kind);
        for (name, element) in self.elements(kind, swept) {
            let entry = || self.elements.slice_ref(element.entry.unwrap_or_default());
            collection.insert(self.elements.slice_ref(name), element.counted(kind).unwrap_or_else(entry));
        }
        collection
    }
}

impl KeyState {
    /// The key's content as commands see it at the Unix time `now_ms`. Its revision is the state's digest. Of
    /// several sibling strings it is the newest. Not for registers.
    pub fn view(&self, now_ms: u64) -> Option<Entry> {
        let entry = self.entry(self.swept_at(now_ms))?;
        Some(Entry { revision: Revision(self.digest()), ..entry })
    }

    /// The type of [`KeyState::view`], in constant time. The state may have been decoded without values.
    pub fn kind(&self, now_ms: u64) -> Option<Kind> {
        self.kinds(self.swept_at(now_ms)).next()
    }

    /// The collections of concurrently created types that [`KeyState::view`] hides; `None` unless the key has
    /// several types. In [`KeyState::shown`] they follow the visible one, and precede the strings.
    pub fn hidden(&self, now_ms: u64) -> Option<Vec<Collection>> {
        let cells = self.cells.as_ref()?;
        let swept = self.swept_at(now_ms);
        let mut kinds = self.kinds(swept).peekable();
        kinds.next().filter(|kind| *kind != Kind::String && kinds.peek().is_some())?;
        Some(kinds.filter(|kind| *kind != Kind::String).map(|kind| cells.collection(kind, swept)).collect())
    }

    /// Evaluates a request whose commands are all [reads](Command::is_read). `seed` decides random choices.
    pub fn read(&self, commands: &[Command], now_ms: u64, seed: u64) -> Vec<Reply> {
        let uses_revision = commands.iter().any(Command::uses_revision);
        let entry = if uses_revision { self.view(now_ms) } else { self.entry(self.swept_at(now_ms)) };
        let mut environment = Environment {
            next_revision: Revision(0),
            now_ms,
            default_ttl_ms: None,
            writer: seed,
            value_bytes_max: 0,
            can_page: false,
        };
        run_request(commands, |command| {
            environment.next_revision.0 += 1;
            apply(command, entry.as_ref(), &environment).0
        })
    }

    /// Whether [`KeyState::shown`] has a value. The state may have been decoded without values.
    pub fn is_visible(&self, now_ms: u64) -> bool {
        if self.has_cells() { self.kind(now_ms).is_some() } else { self.visible(now_ms).next().is_some() }
    }

    /// The values that a plain get returns: the [visible](KeyState::visible) versions of a key without cells.
    /// Otherwise one value for each type, followed by any older strings, all with the key's expiry time.
    pub fn shown(&self, now_ms: u64) -> Vec<ShownValue> {
        let Some(cells) = &self.cells else {
            return self.visible(now_ms).filter_map(|(_, version)| shown(version, version.expires)).collect();
        };
        let swept = self.swept_at(now_ms);
        let expires_at_ms = self.expires_at_ms(swept);
        let Some(CellDot { stamp, writer }) = cells.seen.dots().max() else { return Vec::new() };
        let dot =
            Dot { actor: DotAuthor { node: NodeId::default(), life: InstanceId(writer) }, counter: stamp.0 };
        let rendered = |value| ShownValue { value, dot, written_at_ms: stamp.ms(), expires_at_ms };
        let collections = cells.summary.kinds(swept).filter(|kind| *kind != Kind::String);
        let collections = collections.map(|kind| Value::Collection(cells.collection(kind, swept)).render());
        let merged = self.merged_string(swept);
        let mut versions: Vec<&Version> = self.strings(swept).map(|(version, _)| version).collect();
        versions.sort_by_key(|version| version.issued);
        if merged.is_some() {
            versions.pop_if(|newest| !self.is_sibling_of_sketch(newest, swept));
        }
        let strings = versions.into_iter().rev();
        let strings = strings.filter_map(|version| shown(version, expires_at_ms));
        collections.chain(merged).map(rendered).chain(strings).collect()
    }

    /// Whether an entry or a share survives the watermark `swept`.
    pub(crate) fn has_live_cells(&self, swept: Hlc) -> bool {
        self.cells.as_ref().is_some_and(|cells| cells.summary.kinds(swept).next().is_some())
    }

    /// The view for the watermark `swept`, without a revision.
    pub(super) fn entry(&self, swept: Hlc) -> Option<Entry> {
        let value = match self.kinds(swept).next()? {
            Kind::String => Value::Bytes(self.merged_string(swept).or_else(|| self.string(swept).cloned())?),
            kind @ (Kind::Map | Kind::SortedSet | Kind::Set | Kind::List | Kind::Stream) => {
                Value::Collection(self.cells.as_ref()?.collection(kind, swept))
            }
        };
        Some(Entry { value, revision: Revision::default(), expires_at_ms: self.expires_at_ms(swept) })
    }

    /// The types that exist, in order. `String` may occur twice.
    fn kinds(&self, swept: Hlc) -> impl Iterator<Item = Kind> {
        let cells = self.cells.iter().flat_map(move |cells| cells.summary.kinds(swept));
        cells.chain(self.strings(swept).take(1).map(|_| Kind::String))
    }

    /// The versions that are values and survive the watermark `swept`, sorted by request ID.
    pub(super) fn strings(&self, swept: Hlc) -> impl Iterator<Item = (&Version, &Bytes)> {
        let surviving = self.live.iter().filter(move |(_, version)| version.issued >= swept);
        surviving.filter_map(|(_, version)| Some((version, version.value()?)))
    }

    /// The newest of [`KeyState::strings`].
    pub(super) fn string(&self, swept: Hlc) -> Option<&Bytes> {
        self.strings(swept).max_by_key(|(version, _)| version.issued).map(|(_, value)| value)
    }

    /// The key's string, if cells contribute to it. A sketch is no number, and so ignores increments.
    fn merged_string(&self, swept: Hlc) -> Option<Bytes> {
        self.sketch(swept).or_else(|| self.counter(swept))
    }

    /// The key's string, if it has entries.
    fn sketch(&self, swept: Hlc) -> Option<Bytes> {
        let cells = self.cells.as_ref()?;
        let mut entries = cells.sketches(swept);
        let first = entries.next()?;
        let others = entries.chain(self.string(swept).map(Bytes::as_ref));
        let mut others = others.filter_map(|string| Sketch::decode(string).ok()).peekable();
        if others.peek().is_none() {
            return Some(cells.elements.slice_ref(first));
        }
        let mut union = Sketch::decode(first).ok()?;
        others.for_each(|other| union.merge(&other));
        Some(union.encode())
    }

    /// Whether the key has a sketch that neither includes its newest version nor wins over it as the later
    /// write. Only a blind write, which has set the watermark, accepts that rule.
    fn is_sibling_of_sketch(&self, newest: &Version, swept: Hlc) -> bool {
        newest.issued > swept
            && self.cells.as_ref().is_some_and(|cells| cells.sketches(swept).next().is_some())
            && newest.value().is_some_and(|string| !Sketch::is_valid(string))
    }

    /// The key's string, if shares contribute to it.
    fn counter(&self, swept: Hlc) -> Option<Bytes> {
        let cells =
            self.cells.as_ref().filter(|cells| cells.summary.kinds(swept).last() == Some(Kind::String))?;
        let (_, element) = cells.elements(Kind::String, swept).next()?;
        ElementSum { entry: self.string(swept).map(Bytes::as_ref), ..element }.counted(Kind::String)
    }
}

fn shown(version: &Version, expires_at_ms: Option<u64>) -> Option<ShownValue> {
    let value = version.value()?;
    let dot = *version.dots.last()?;
    let written_at_ms = version.issued.ms();
    Some(ShownValue { value: value.clone(), dot, written_at_ms, expires_at_ms })
}
