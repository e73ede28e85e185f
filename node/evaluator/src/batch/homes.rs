//! Leads calls whose keys overlap to one queue, even if no key is common to all of them.
//!
//! Each queue runs its own transactions, and those that share a key run one after another. Calls on
//! `{a, b}`, `{b, c}` and `{c, d}` would need three of them at every gateway. A contended key therefore
//! remembers its *home*: the first, in key order, of the contended keys that calls have connected it with.
//! Gateways with the same workload find the same home, so they wait for one primary instead of wounding each
//! other.
//!
//! Invariant: only a call that declares a home prolongs it, so keys that are no longer used together part.

use anser_model::Key;
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// The time for which a home is remembered. It outlasts a batch that waits for other gateways, whose clients
/// all return at once.
const HOME_MS: u64 = 5000;
/// Most keys with a home.
const KEYS_MAX: usize = 1024;

#[derive(Clone)]
struct Home {
    key: Key,
    until_ms: u64,
}

/// The homes of the keys that were contended lately, by scope.
pub(super) struct Homes<S> {
    homes: BTreeMap<(S, Key), Home>,
    /// The latest arrival of a call. One that is queued again keeps its earlier time.
    now_ms: u64,
    /// When the expired homes are next removed.
    purge_at_ms: u64,
}

impl<S: Clone + Ord> Homes<S> {
    /// The queue of a call on several keys, of which other calls use `contended`. `None` if no key is
    /// contended or has a home.
    pub fn choose(&mut self, scope: &S, keys: &[Key], contended: &[&Key], arrival_ms: u64) -> Option<Key> {
        let now_ms = self.now_ms.max(arrival_ms);
        self.now_ms = now_ms;
        if now_ms >= self.purge_at_ms {
            self.homes.retain(|_, home| now_ms < home.until_ms);
            self.purge_at_ms = now_ms + HOME_MS;
        }
        let remembered = keys.iter().filter_map(|key| self.homes.get(&(scope.clone(), key.clone())));
        let inherited = remembered.filter(|home| now_ms < home.until_ms).cloned();
        let own = contended.iter().map(|key| Home { key: (*key).clone(), until_ms: now_ms + HOME_MS });
        let home = inherited.chain(own).min_by_key(|home| (home.key.clone(), Reverse(home.until_ms)))?;
        for key in contended {
            if let Some(known) = self.homes.get_mut(&(scope.clone(), (*key).clone())) {
                if known.key != home.key {
                    known.key = detached(&home.key);
                }
                known.until_ms = home.until_ms;
            } else if self.homes.len() < KEYS_MAX {
                let new = Home { key: detached(&home.key), until_ms: home.until_ms };
                self.homes.insert((scope.clone(), detached(key)), new);
            }
        }
        Some(home.key)
    }
}

impl<S> Default for Homes<S> {
    fn default() -> Homes<S> {
        Homes { homes: BTreeMap::new(), now_ms: 0, purge_at_ms: 0 }
    }
}

/// A copy that does not keep the buffer of its request alive.
fn detached(key: &Key) -> Key {
    Key::new(key.as_bytes().to_vec()).unwrap_or_else(|_| key.clone())
}

#[cfg(test)]
mod tests {
    use super::{HOME_MS, Homes, KEYS_MAX, Key};

    /// The queue of a call. Each letter is a key.
    fn choose(homes: &mut Homes<()>, keys: &str, contended: &str, now_ms: u64) -> Option<String> {
        let parse = |names: &str| Vec::from_iter(names.chars().map(|it| Key::new(it.to_string()).unwrap()));
        let contended = parse(contended);
        homes.choose(&(), &parse(keys), &Vec::from_iter(&contended), now_ms).map(|key| key.to_string())
    }

    #[test]
    fn contended_keys_lead_to_the_least_key_that_they_are_connected_with() {
        let mut homes = Homes::default();
        for (keys, contended, queue) in [
            ("ab", "", None),
            ("acd", "cd", Some("c")),
            ("bc", "bc", Some("b")),
            ("cd", "cd", Some("b")),
            ("de", "", Some("b")),
            ("ef", "", None),
        ] {
            assert_eq!(choose(&mut homes, keys, contended, 0).as_deref(), queue, "{keys}");
        }
    }

    #[test]
    fn busy_keys_leave_a_home_that_no_call_declares() {
        let mut homes = Homes::default();
        choose(&mut homes, "ab", "ab", 0);
        assert_eq!(choose(&mut homes, "bc", "bc", HOME_MS - 1).unwrap(), "a");
        assert_eq!(choose(&mut homes, "bc", "bc", HOME_MS).unwrap(), "b");
    }

    #[test]
    fn homes_are_bounded_and_expired_ones_make_room() {
        let mut homes = Homes::default();
        let keys = Vec::from_iter((0..2 * KEYS_MAX).map(|number| Key::new(number.to_string()).unwrap()));
        homes.choose(&(), &keys, &Vec::from_iter(&keys), 0);
        assert_eq!(homes.homes.len(), KEYS_MAX);
        choose(&mut homes, "ab", "ab", HOME_MS);
        assert_eq!(homes.homes.len(), 2);
    }
}
