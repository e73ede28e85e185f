//! The keys under test.
//!
//! A grouped keyspace has a large group, a small one at the same position, a group of one key, and a key
//! without a group.

use anser_model::ring::Record;
use anser_model::{Key, KeyspaceId};

/// The ring's hash seed in profiles with groups. Searching for colliding groups would slow down every run.
pub(crate) const GROUPS_HASH_SEED: u64 = 7;
/// The keys of the large group, without the group. Some are closest neighbours, or prefixes of others.
pub(crate) const RESTS: [&[u8]; 8] = [b"", b"a", b"a\0", b"ab", b"b", b"b\xff", b"c", b"\xff"];

/// The names of a keyspace's large and small group, which have one position in a ring of four partitions.
/// The large group sorts first in one keyspace, and last in the other.
pub(crate) fn colliding_groups(keyspace: KeyspaceId) -> [&'static str; 2] {
    match keyspace.0 {
        5 => ["286900", "399913"],
        6 => ["39213", "16246"],
        other => unreachable!("keyspace {other} is not grouped"),
    }
}

/// The key `{group}rest`.
pub(crate) fn grouped_key(group: &str, rest: &[u8]) -> Key {
    Key::new([b"{", group.as_bytes(), b"}", rest].concat()).expect("a short key")
}

/// The keys of a keyspace. Unless it is grouped, there are `count` of them.
pub(super) fn keys_of(record: &Record, keyspace: KeyspaceId, count: usize) -> Vec<Key> {
    let plain = |name: String| Key::new(name.into_bytes()).expect("a short key");
    if !record.is_grouped(keyspace) {
        return (0..count).map(|number| plain(format!("key-{number}"))).collect();
    }
    let [large, small] = colliding_groups(keyspace);
    let others = [
        grouped_key(small, b"a"),
        grouped_key(small, b"b"),
        grouped_key("single", b"a"),
        plain(format!("key-{{{large}}}")),
    ];
    RESTS.iter().map(|rest| grouped_key(large, rest)).chain(others).collect()
}
