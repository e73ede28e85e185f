//! Keyspace options: a tagged list of the properties that the released encoding of a
//! [`Keyspace`](super::Keyspace) has no field for.
//!
//! The ring record, its change, the client protocol and backups all carry this list. A new option thus needs
//! only its variant of [`KeyspaceOption`], the entries for it in this file, and a command-line flag. An
//! unknown tag cannot be decoded, so it is refused and never dropped. An option of a later release therefore
//! also needs a capability, and must be left out of the replies to older clients.
//!
//! An option changes no quorum, so it raises no epoch and outdates no plan.
//!
//! Invariant: equal settings have equal bytes. A list is sorted, has at most one entry per tag, and omits
//! defaults; a record omits empty lists.

#[cfg(test)]
mod tests;

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::mem::discriminant;
use serde::{Deserialize, Serialize};

/// Every option at its default, in the order of the tags.
const DEFAULTS: &[KeyspaceOption] =
    &[KeyspaceOption::SetOrder(SetOrder::Executor), KeyspaceOption::Quota(None)];
/// Sizes are estimates, which could stay above a smaller quota after all keys are deleted.
const QUOTA_BYTES_MIN: u64 = 1 << 20;
/// The units of a quota, largest first.
const SIZE_UNITS: [(&str, u64); 4] = [("TiB", 1 << 40), ("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10)];

/// How a plain `SET` in an available keyspace is ordered among the other writes of its key.
///
/// It does not decide whether `SET` is allowed. In either order, that needs
/// [`Blind::Supersede`](super::Blind::Supersede).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[non_exhaustive]
pub enum SetOrder {
    /// The key's executor orders it, like every other command.
    #[default]
    Executor,
    /// Its timestamp orders it, like a put without a context. It needs no read, but can lose to an earlier
    /// write through a node with a fast clock.
    Timestamp,
}

/// One option of a keyspace, with its value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[non_exhaustive]
pub enum KeyspaceOption {
    /// How a plain `SET` is ordered. A linearizable keyspace accepts only the default.
    SetOrder(SetOrder),
    /// About the most bytes that the keyspace may store on each node, and at least 1 MiB. `None` is no quota.
    Quota(Option<u64>),
}

/// The options of a keyspace that differ from their defaults.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Vec<KeyspaceOption>")]
pub struct KeyspaceOptions(Vec<KeyspaceOption>);

impl SetOrder {
    /// The name on the command line and in JSON.
    pub const fn name(self) -> &'static str {
        match self {
            SetOrder::Executor => "executor",
            SetOrder::Timestamp => "timestamp",
        }
    }
}

impl KeyspaceOption {
    /// The option's name in JSON and in the cluster's events.
    pub fn name(self) -> &'static str {
        match self {
            KeyspaceOption::SetOrder(_) => "set_order",
            KeyspaceOption::Quota(_) => "quota",
        }
    }

    /// The value, as it is written on the command line.
    pub fn value(self) -> String {
        match self {
            KeyspaceOption::SetOrder(order) => order.name().into(),
            KeyspaceOption::Quota(None) => "off".into(),
            KeyspaceOption::Quota(Some(bytes)) => exact_size(bytes),
        }
    }

    /// Whether this is the value of a keyspace for which the option was never set.
    pub fn is_default(self) -> bool {
        DEFAULTS.contains(&self)
    }

    /// Why a keyspace of this mode cannot have the option, and what to do instead.
    ///
    /// No rule depends on a property that can be altered. `blind`, for example, can make `SET` fail in either
    /// order. A rule against that would refuse the alterations of clients that cannot see options.
    pub(super) fn refusal(self, is_linearizable: bool) -> Option<&'static str> {
        match self {
            KeyspaceOption::SetOrder(SetOrder::Timestamp) if is_linearizable => Some(
                "it is linearizable, so consensus orders its writes; omit the option, or use an available \
                 keyspace",
            ),
            KeyspaceOption::Quota(Some(..QUOTA_BYTES_MIN)) => {
                Some("a quota is at least 1MiB; give a size with its unit, such as 10GiB, or `off`")
            }
            KeyspaceOption::SetOrder(_) | KeyspaceOption::Quota(_) => None,
        }
    }

    fn has_tag_of(self, other: KeyspaceOption) -> bool {
        discriminant(&self) == discriminant(&other)
    }
}

/// A size in the largest unit that needs no rounding.
fn exact_size(bytes: u64) -> String {
    let unit = SIZE_UNITS.into_iter().find(|(_, unit)| bytes >= *unit && bytes.is_multiple_of(*unit));
    let (name, unit) = unit.unwrap_or(("B", 1));
    format!("{}{name}", bytes / unit)
}

impl KeyspaceOptions {
    /// The options that differ from their defaults, in the order of their tags.
    pub fn as_slice(&self) -> &[KeyspaceOption] {
        &self.0
    }

    /// Whether every option has its default.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The bytes of the [quota](KeyspaceOption::Quota), if there is one.
    pub fn quota_bytes(&self) -> Option<u64> {
        self.0.iter().find_map(|option| match option {
            KeyspaceOption::Quota(bytes) => *bytes,
            _ => None,
        })
    }

    /// Every option that this build knows, including those at their defaults.
    pub fn with_defaults(&self) -> impl Iterator<Item = KeyspaceOption> {
        DEFAULTS
            .iter()
            .map(move |default| *self.0.iter().find(|set| set.has_tag_of(*default)).unwrap_or(default))
    }
}

/// Each option replaces the earlier value of its tag.
impl Extend<KeyspaceOption> for KeyspaceOptions {
    fn extend<T: IntoIterator<Item = KeyspaceOption>>(&mut self, options: T) {
        for option in options {
            self.0.retain(|known| !known.has_tag_of(option));
            if !option.is_default() {
                self.0.push(option);
            }
        }
        self.0.sort_unstable();
    }
}

impl FromIterator<KeyspaceOption> for KeyspaceOptions {
    fn from_iter<T: IntoIterator<Item = KeyspaceOption>>(options: T) -> KeyspaceOptions {
        let mut list = KeyspaceOptions::default();
        list.extend(options);
        list
    }
}

/// Accepts only the canonical form, since another would change its bytes when it is encoded again.
impl TryFrom<Vec<KeyspaceOption>> for KeyspaceOptions {
    type Error = &'static str;

    fn try_from(options: Vec<KeyspaceOption>) -> Result<KeyspaceOptions, &'static str> {
        let list: KeyspaceOptions = options.iter().copied().collect();
        if list.0 == options { Ok(list) } else { Err("the options are unsorted, repeated or defaults") }
    }
}
