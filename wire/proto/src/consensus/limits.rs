//! The limits of one run of a transaction, which its driver and the coordinators both enforce.

use anser_model::Key;

/// Most data in the commands of one run. It leaves room for 64 MiB of small elements, with their overhead.
pub const COMMAND_BYTES_MAX: usize = 96 << 20;
/// Most data in the replies of one run.
pub const REPLY_BYTES_MAX: usize = 64 << 20;
/// Most keys of a run without scripts.
pub const KEYS_MAX: usize = 4096;
/// The greatest total length of those keys.
pub const KEY_BYTES_MAX: usize = 256 << 10;

/// The limits on the keys of one run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyLimits {
    /// Their number.
    pub count_max: usize,
    /// Their total length.
    pub bytes_max: usize,
}

impl KeyLimits {
    /// For all keys of a run without scripts, and of any run before protocol 7.
    pub const PLAIN: KeyLimits = KeyLimits { count_max: KEYS_MAX, bytes_max: KEY_BYTES_MAX };
    /// For the keys that a run with scripts locks. Its commit record names them all. A clean-up may delete
    /// several keys for each job.
    pub const SCRIPT: KeyLimits = KeyLimits { count_max: 65_536, bytes_max: 4 << 20 };
    /// For all keys that such a run uses. A clean-up names several absent keys for each that it deletes.
    pub const USED: KeyLimits = KeyLimits { count_max: 262_144, bytes_max: 32 << 20 };

    /// Checks the number of some keys, and their total length.
    pub fn check(self, count: usize, bytes: usize) -> Result<(), TransactionLimit> {
        if count > self.count_max {
            Err(TransactionLimit::Keys(self.count_max))
        } else if bytes > self.bytes_max {
            Err(TransactionLimit::KeyBytes(self.bytes_max))
        } else {
            Ok(())
        }
    }

    /// Checks some distinct keys.
    pub fn check_all<'a>(self, keys: impl IntoIterator<Item = &'a Key>) -> Result<(), TransactionLimit> {
        let add = |(count, bytes), key: &Key| (count + 1, bytes + key.as_bytes().len());
        let (count, bytes) = keys.into_iter().fold((0, 0), add);
        self.check(count, bytes)
    }
}

/// A limit on the size of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TransactionLimit {
    /// The number of keys, with its maximum.
    #[error("a transaction has at most {0} keys")]
    Keys(usize),
    /// The total length of the keys, with its maximum.
    #[error("the key names of a transaction have at most {} KiB in all", .0 >> 10)]
    KeyBytes(usize),
    /// The data in the commands.
    #[error("a transaction writes at most {} MiB", COMMAND_BYTES_MAX >> 20)]
    CommandBytes,
    /// The data in the replies.
    #[error("a transaction reads at most {} MiB", REPLY_BYTES_MAX >> 20)]
    ReplyBytes,
}
