//! Key groups, and ranges within one.
//!
//! In a grouped keyspace, the keys `{name}rest` with the same name share one position, and are therefore
//! stored together, in byte order. Braces elsewhere in a key mean nothing, since only a leading group is a
//! contiguous range.
//!
//! Invariant: every byte string between the bounds of a [`GroupRange`] starts with its group.

use crate::key::{KEY_BYTES_MAX, Key};
use alloc::vec::Vec;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// A group's name with its braces, which is also its smallest key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Key")]
pub struct KeyGroup(Key);

/// Why a group or a range is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadRange {
    /// The group's name contains a closing brace.
    #[error("a group's name cannot contain `}}`; give the name without its braces")]
    Brace,
    /// The group's name or a bound is longer than any key.
    #[error("the group's name or a bound is too long; a key has at most {KEY_BYTES_MAX} bytes")]
    TooLong,
}

/// The leading `{name}` of a key or of a prefix, if it has one.
pub fn leading_group(bytes: &[u8]) -> Option<&[u8]> {
    let name_bytes = bytes.strip_prefix(b"{")?.iter().position(|byte| *byte == b'}')?;
    bytes.get(..name_bytes + 2)
}

/// The smallest byte string after `bytes`.
pub fn successor(bytes: &[u8]) -> Bytes {
    [bytes, &[0]].concat().into()
}

/// The smallest byte string after all that start with `prefix`; `None` if there is none.
pub fn prefix_end(prefix: &[u8]) -> Option<Bytes> {
    let last = prefix.iter().rposition(|byte| *byte < u8::MAX)?;
    let mut end: Vec<u8> = prefix.get(..=last)?.into();
    *end.last_mut()? += 1;
    Some(end.into())
}

impl KeyGroup {
    /// The group with a name, which is given without braces.
    pub fn named(name: &[u8]) -> Result<KeyGroup, BadRange> {
        Key::new([b"{", name, b"}"].concat()).map_err(|_| BadRange::TooLong)?.try_into()
    }

    /// The group of all keys with a prefix, if the prefix determines it.
    pub fn of_prefix(prefix: &Bytes) -> Option<KeyGroup> {
        Key::new(prefix.slice_ref(leading_group(prefix)?)).ok().map(KeyGroup)
    }

    /// The key `{name}`, which has the position of the whole group.
    pub fn as_key(&self) -> &Key {
        &self.0
    }

    /// The part of a key after this group; `None` for a key of another group.
    pub fn rest_of<'a>(&self, key: &'a [u8]) -> Option<&'a [u8]> {
        key.strip_prefix(self.0.as_bytes().as_ref())
    }

    fn join(&self, rest: &[u8]) -> Bytes {
        [self.0.as_bytes(), rest].concat().into()
    }
}

impl TryFrom<Key> for KeyGroup {
    type Error = BadRange;

    fn try_from(key: Key) -> Result<KeyGroup, BadRange> {
        if leading_group(key.as_bytes()) == Some(key.as_bytes()) {
            Ok(KeyGroup(key))
        } else {
            Err(BadRange::Brace)
        }
    }
}

/// Consecutive keys of one group. Its bounds are compared with the rest of each key, after the group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupRange {
    group: KeyGroup,
    /// Inclusive.
    from: Bytes,
    /// Exclusive; `None` for the end of the group.
    to: Option<Bytes>,
}

impl GroupRange {
    /// All keys of a group.
    pub fn whole(group: KeyGroup) -> GroupRange {
        GroupRange { group, from: Bytes::new(), to: None }
    }

    /// The group.
    pub fn group(&self) -> &KeyGroup {
        &self.group
    }

    /// Excludes the keys whose rest is less than `rest`.
    pub fn start_at(&mut self, rest: &[u8]) {
        if rest > self.from.as_ref() {
            self.from = Bytes::copy_from_slice(rest);
        }
    }

    /// Excludes the keys whose rest is `rest` or greater.
    pub fn end_before(&mut self, rest: &[u8]) {
        if self.to.as_deref().is_none_or(|to| rest < to) {
            self.to = Some(Bytes::copy_from_slice(rest));
        }
    }

    /// Excludes the keys whose rest does not start with `prefix`.
    pub fn keep_prefix(&mut self, prefix: &[u8]) {
        self.start_at(prefix);
        if let Some(end) = prefix_end(prefix) {
            self.end_before(&end);
        }
    }

    /// Excludes the key with this rest, and those that a query in the given direction returns before it.
    pub fn skip_through(&mut self, rest: &[u8], is_reverse: bool) {
        if is_reverse { self.end_before(rest) } else { self.start_at(&successor(rest)) }
    }

    /// Checks the lengths of the bounds.
    pub fn check(&self) -> Result<(), BadRange> {
        let is_valid = self.to.iter().chain([&self.from]).all(|bound| bound.len() <= KEY_BYTES_MAX);
        if is_valid { Ok(()) } else { Err(BadRange::TooLong) }
    }

    /// Whether the range includes a key.
    pub fn contains(&self, key: &[u8]) -> bool {
        let is_within =
            |rest: &[u8]| rest >= self.from.as_ref() && self.to.as_deref().is_none_or(|to| rest < to);
        self.group.rest_of(key).is_some_and(is_within)
    }

    /// The inclusive lower bound of the complete keys.
    pub fn lower_bound(&self) -> Bytes {
        self.group.join(&self.from)
    }

    /// The exclusive upper bound of the complete keys. It is never below the lower one.
    pub fn upper_bound(&self) -> Bytes {
        match &self.to {
            Some(to) => self.group.join(to.max(&self.from)),
            None => {
                prefix_end(self.group.0.as_bytes()).unwrap_or_else(|| unreachable!("a group ends in a brace"))
            }
        }
    }

    /// The size of the group and the bounds.
    pub fn payload_bytes(&self) -> usize {
        self.group.0.as_bytes().len() + self.from.len() + self.to.as_ref().map_or(0, Bytes::len)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn only_leading_braces_form_a_group() {
        let cases = [
            ("{ada}1", Some("{ada}")),
            ("{ada}", Some("{ada}")),
            ("{a}{b}", Some("{a}")),
            ("{{a}}", Some("{{a}")),
            ("{}x", Some("{}")),
            ("{ada", None),
            ("x{ada}", None),
            ("}", None),
        ];
        for (key, group) in cases {
            assert_eq!(leading_group(key.as_bytes()), group.map(str::as_bytes), "{key}");
        }
    }

    #[test]
    fn invalid_groups_are_refused_also_when_decoded() {
        assert_eq!(KeyGroup::named(b"{ada}"), Err(BadRange::Brace));
        assert_eq!(KeyGroup::named(&[b'a'; KEY_BYTES_MAX - 1]), Err(BadRange::TooLong));
        assert!(postcard::from_bytes::<KeyGroup>(b"\x03{a}").is_ok());
        assert!(postcard::from_bytes::<KeyGroup>(b"\x04{a}b").is_err());
    }

    fn text() -> impl Strategy<Value = Vec<u8>> {
        prop::collection::vec(prop::sample::select(vec![0, b'}', b'~', u8::MAX]), 0..4)
    }

    proptest! {
        #[test]
        fn bounds_enclose_exactly_the_selected_keys(
            from in text(), to in prop::option::of(text()), prefix in text(), tail in text(),
        ) {
            let mut range = GroupRange::whole(KeyGroup::named(b"g").unwrap());
            range.start_at(&from);
            range.keep_prefix(&prefix);
            to.iter().for_each(|to| range.end_before(to));
            for start in ["{g", "{g}"] {
                let key = Bytes::from([start.as_bytes(), &tail].concat());
                let is_selected = key.strip_prefix(b"{g}").is_some_and(|rest| {
                    rest >= &from[..] && rest.starts_with(&prefix) && to.as_deref().is_none_or(|to| rest < to)
                });
                prop_assert_eq!(range.contains(&key), is_selected);
                prop_assert_eq!((range.lower_bound()..range.upper_bound()).contains(&key), is_selected);
            }
        }
    }
}
