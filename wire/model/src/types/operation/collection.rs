//! Collections of named elements.
//!
//! Every collection is a sorted map from names to contents, so replication handles all types alike.
//!
//! | type | name | content |
//! |---|---|---|
//! | map | field | value |
//! | sorted set | member | [`Score::to_bytes`] |
//! | set | member | empty |
//! | list | position | item |
//! | stream | see `stream/tuple.rs` | |

use super::{Kind, Rejection, Score, position};
use crate::key::VALUE_BYTES_MAX;
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use bytes::Bytes;
use core::mem::take;
use serde::{Deserialize, Serialize};

/// Largest [size](Collection::payload_bytes) that a command may grow a collection to, unless it can be
/// paged. Every update stores and replicates the whole collection.
pub const COLLECTION_BYTES_MAX: usize = 1 << 20;
/// The edits that a command may leave. Only one request or transaction can make so many, since the next waits
/// for a flush. A register has up to three such layers: its frozen edits, its value and a draft.
pub(crate) const EDITS_BYTES_MAX: usize = 20 << 20;
/// Largest collection that may be written as a whole. Merging concurrent updates can exceed
/// [`COLLECTION_BYTES_MAX`], and a backup of the result must be restorable.
pub const MERGED_BYTES_MAX: usize = 4 * COLLECTION_BYTES_MAX;
/// Most bytes of elements that a command copies from a linearizable keyspace as one value.
pub const COMMAND_BYTES_MAX: usize = MERGED_BYTES_MAX;
/// Most bytes of elements that a command reads in a paged collection, and so the largest element.
pub const READ_BYTES_MAX: usize = VALUE_BYTES_MAX;
/// Most bytes of elements that a command changes in a linearizable keyspace. Besides the largest request, it
/// has room for list positions, and for the earlier elements of a collection that is not paged yet.
pub(super) const ADDED_BYTES_MAX: usize = VALUE_BYTES_MAX + COLLECTION_BYTES_MAX;
/// Longest field or member. A new score writes its member three times into one layer of edits, and a request
/// for the next piece carries two names.
pub const ELEMENT_NAME_BYTES_MAX: usize = 6 << 20;
/// The bytes that each element counts towards [`COLLECTION_BYTES_MAX`], besides its name and content.
pub const ELEMENT_OVERHEAD_BYTES: usize = 12;
/// More changes than this rebuild the collection in one pass, since each may move half of its elements.
const IN_PLACE_CHANGES_MAX: usize = 16;

/// The elements of a map, sorted set, set, list or stream.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Collection {
    kind: Kind,
    /// Names and contents, sorted by name. Lists grow at both ends.
    elements: VecDeque<(Bytes, Bytes)>,
    #[serde(skip)]
    payload_bytes: usize,
}

impl Collection {
    /// An empty collection. `kind` must not be [`Kind::String`].
    pub const fn new(kind: Kind) -> Collection {
        Collection { kind, elements: VecDeque::new(), payload_bytes: 0 }
    }

    /// A map. Of equal fields, the last counts.
    pub fn map(pairs: impl IntoIterator<Item = (Bytes, Bytes)>) -> Collection {
        let mut changes: Vec<_> = pairs.into_iter().map(|(name, content)| (name, Some(content))).collect();
        let mut map = Collection::new(Kind::Map);
        map.change(&mut changes);
        map
    }

    /// A sorted set. Of equal members, the last counts.
    pub fn sorted_set(members: impl IntoIterator<Item = (Bytes, Score)>) -> Collection {
        let pairs = members.into_iter().map(|(member, score)| (member, score.to_bytes()));
        Collection { kind: Kind::SortedSet, ..Collection::map(pairs) }
    }

    /// A set.
    pub fn set(members: impl IntoIterator<Item = Bytes>) -> Collection {
        Collection { kind: Kind::Set, ..Collection::map(members.into_iter().map(|it| (it, Bytes::new()))) }
    }

    /// A list. Its items get new positions when it is written.
    pub fn list(items: impl IntoIterator<Item = Bytes>) -> Collection {
        let positions = (0..).map(|index| position::top_level(index, 0));
        Collection::from_valid(Kind::List, positions.zip(items).collect())
    }

    /// The names must be strictly ascending, and the contents [accepted](Collection::accepts).
    pub(crate) fn from_valid(kind: Kind, elements: Vec<(Bytes, Bytes)>) -> Collection {
        let payload_bytes = elements.iter().map(|(name, content)| element_bytes(name, content)).sum();
        Collection { kind, elements: elements.into(), payload_bytes }
    }

    /// Whether an element of a collection of this type can have this content.
    pub fn accepts(kind: Kind, content: &[u8]) -> bool {
        match kind {
            Kind::Map | Kind::List => true,
            // The form depends on the name. A write checks it, so that decoding a state need not.
            Kind::Stream => true,
            Kind::SortedSet => Score::from_bytes(content).is_some(),
            Kind::Set => content.is_empty(),
            Kind::String => false,
        }
    }

    /// Rejects an element that commands could not read, change, remove and write back (I-278).
    pub fn check_element(kind: Kind, name: &[u8], content: &[u8]) -> Result<(), Rejection> {
        // An item that is moved or restored may get a longer position.
        let name_bytes =
            if kind == Kind::List { name.len().max(position::STEP_BYTES_MAX) } else { name.len() };
        let bytes = name_bytes + content.len() + ELEMENT_OVERHEAD_BYTES;
        if name_bytes > ELEMENT_NAME_BYTES_MAX || bytes > READ_BYTES_MAX {
            return Err(Rejection::TooManyElements);
        }
        Ok(())
    }

    /// The largest size of a collection that has yet to be paged, which turns it into one layer of edits.
    /// That layer may exceed its usual limit by `extra_bytes`.
    pub(super) fn pageable_bytes_max(kind: Kind, extra_bytes: usize) -> usize {
        let tuples_per_element = if kind == Kind::SortedSet { 2 } else { 1 };
        (ADDED_BYTES_MAX + extra_bytes) / tuples_per_element
    }

    /// The type.
    pub fn kind(&self) -> Kind {
        self.kind
    }

    /// The number of elements.
    pub fn len(&self) -> usize {
        self.elements.len()
    }

    /// Whether there is no element.
    pub fn is_empty(&self) -> bool {
        self.elements.is_empty()
    }

    /// The size of all names and contents, plus [`ELEMENT_OVERHEAD_BYTES`] per element.
    pub fn payload_bytes(&self) -> usize {
        self.payload_bytes
    }

    /// The content of an element.
    pub fn get(&self, name: &[u8]) -> Option<&Bytes> {
        self.at(self.find(name).ok()?).map(|(_, content)| content)
    }

    /// The name and content of the element with this index in the order of names.
    pub fn at(&self, index: usize) -> Option<&(Bytes, Bytes)> {
        self.elements.get(index)
    }

    /// The names and contents, sorted by name. `nth` takes constant time.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &(Bytes, Bytes)> + ExactSizeIterator + Clone {
        self.elements.iter()
    }

    /// The names, in byte order: the fields of a map, or the members of a set or sorted set.
    pub fn names(&self) -> impl DoubleEndedIterator<Item = &Bytes> + ExactSizeIterator + Clone {
        self.elements.iter().map(|(name, _)| name)
    }

    /// The contents, in the order of their names: the values of a map, or the items of a list.
    pub fn contents(&self) -> impl DoubleEndedIterator<Item = &Bytes> + ExactSizeIterator + Clone {
        self.elements.iter().map(|(_, content)| content)
    }

    /// The members of a sorted set, ordered by score and then by their bytes.
    pub fn scored(&self) -> Vec<(Bytes, Score)> {
        let mut members: Vec<_> = self.scores().map(|(score, member)| (member.clone(), score)).collect();
        members.sort_by_key(|(_, score)| *score);
        members
    }

    /// The scores and members of a sorted set, in the order of the members.
    pub(super) fn scores(&self) -> impl Iterator<Item = (Score, &Bytes)> {
        self.elements.iter().map(|(member, content)| (Score::from_bytes(content).unwrap_or_default(), member))
    }

    /// Adds or replaces an element. Adding elements in order takes constant time for each.
    pub fn insert(&mut self, name: Bytes, content: Bytes) {
        self.payload_bytes += element_bytes(&name, &content);
        let is_last = self.elements.back().is_none_or(|(last, _)| *last < name);
        match if is_last { Err(self.elements.len()) } else { self.find(&name) } {
            Err(at) => self.elements.insert(at, (name, content)),
            Ok(at) => {
                if let Some(element) = self.elements.get_mut(at) {
                    self.payload_bytes -= element_bytes(&element.0, &element.1);
                    element.1 = content;
                }
            }
        }
    }

    /// Removes an element, if it exists.
    pub fn remove(&mut self, name: &[u8]) {
        if let Some((name, content)) = self.find(name).ok().and_then(|at| self.elements.remove(at)) {
            self.payload_bytes -= element_bytes(&name, &content);
        }
    }

    /// Writes each named element, or removes it if the content is `None`, and consumes the changes. Of
    /// changes to one name, the last counts.
    pub(super) fn change(&mut self, changes: &mut [(Bytes, Option<Bytes>)]) {
        if changes.len() <= IN_PLACE_CHANGES_MAX {
            return changes.iter_mut().map(take).for_each(|(name, content)| match content {
                Some(content) => self.insert(name, content),
                None => self.remove(&name),
            });
        }
        changes.sort_by(|left, right| left.0.cmp(&right.0));
        if self.try_change_ends(changes) {
            return;
        }
        let mut merged = Vec::with_capacity(self.len() + changes.len());
        let mut old = take(&mut self.elements).into_iter().peekable();
        for (name, content) in changes.iter_mut().map(take) {
            merged.extend(core::iter::from_fn(|| old.next_if(|(other, _)| *other <= name)));
            merged.pop_if(|(other, _)| *other == name);
            merged.extend(content.map(|content| (name, content)));
        }
        merged.extend(old);
        *self = Collection::from_valid(self.kind, merged);
    }

    /// Applies sorted changes if they only add elements beyond one end, as a push does. Its time must not
    /// depend on the length, since a transaction can fill a long list before that is paged.
    fn try_change_ends(&mut self, changes: &mut [(Bytes, Option<Bytes>)]) -> bool {
        let only_adds = changes.iter().all(|(_, content)| content.is_some())
            && changes.is_sorted_by(|left, right| left.0 < right.0);
        let is_front = changes.last().is_some_and(|(name, _)| self.find(name) == Err(0));
        let is_back = changes.first().is_some_and(|(name, _)| self.find(name) == Err(self.len()));
        if !only_adds || !(is_front || is_back) {
            return false;
        }
        if !is_back {
            changes.reverse();
        }
        for (name, content) in changes.iter_mut().map(take) {
            self.insert(name, content.unwrap_or_default());
        }
        true
    }

    /// The number of elements before a name.
    pub(super) fn rank(&self, name: &[u8]) -> usize {
        self.find(name).unwrap_or_else(|index| index)
    }

    fn find(&self, name: &[u8]) -> Result<usize, usize> {
        self.elements.binary_search_by(|(other, _)| other.as_ref().cmp(name))
    }
}

impl<'de> Deserialize<'de> for Collection {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Collection, D::Error> {
        #[derive(Deserialize)]
        struct Unchecked {
            kind: Kind,
            elements: Vec<(Bytes, Bytes)>,
        }
        let Unchecked { kind, elements } = Unchecked::deserialize(deserializer)?;
        let is_valid = kind != Kind::String
            && elements.is_sorted_by(|left, right| left.0 < right.0)
            && elements.iter().all(|(_, content)| Collection::accepts(kind, content));
        if !is_valid {
            return Err(serde::de::Error::custom("a collection is unsorted or has invalid elements"));
        }
        Ok(Collection::from_valid(kind, elements))
    }
}

pub(super) fn element_bytes(name: &[u8], content: &[u8]) -> usize {
    name.len() + content.len() + ELEMENT_OVERHEAD_BYTES
}
