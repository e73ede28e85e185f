//! The limits of one run of a transaction, which its driver and the coordinators both enforce.

/// Most data in the commands of one run.
pub const COMMAND_BYTES_MAX: usize = 16 << 20;
/// Most data in the replies of one run.
pub const REPLY_BYTES_MAX: usize = 64 << 20;
/// Most keys of one run.
pub const KEYS_MAX: usize = 4096;
/// The greatest total length of the keys of one run.
pub const KEY_BYTES_MAX: usize = 256 << 10;

/// Checks the number of a run's keys, and their total length.
pub fn check_keys(count: usize, bytes: usize) -> Result<(), TransactionLimit> {
    if count > KEYS_MAX {
        Err(TransactionLimit::Keys(KEYS_MAX))
    } else if bytes > KEY_BYTES_MAX {
        Err(TransactionLimit::KeyBytes(KEY_BYTES_MAX))
    } else {
        Ok(())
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
