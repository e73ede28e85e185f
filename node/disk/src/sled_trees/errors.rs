//! Classifies sled's errors and panics as corruption, transient I/O errors or other failures.

use anser_storage::store::StoreError;
use rustix::io::Errno;
use std::io::ErrorKind;
use std::panic::{AssertUnwindSafe, catch_unwind};

pub(crate) fn failed(error: impl std::fmt::Display) -> StoreError {
    StoreError::Failed(error.to_string())
}

/// The error of a write that keeps meeting damaged leaves. It is not `Corrupt`, which would refer to the data
/// being written.
pub(super) fn too_corrupt_to_write() -> StoreError {
    failed("the database is too corrupt to be written")
}

/// Whether an error stems from damage to stored data, and not from a disk that fails to write.
pub(crate) fn is_damage(error: &StoreError) -> bool {
    matches!(error, StoreError::Corrupt(_) | StoreError::Unreadable(_)) || *error == too_corrupt_to_write()
}

pub(super) fn sled_error(error: sled::Error) -> StoreError {
    match error {
        sled::Error::Corruption { at: Some(place), .. } => {
            StoreError::Corrupt(format!("the database file is corrupt at byte {}", place.lid()))
        }
        sled::Error::Corruption { at: None, .. } => {
            StoreError::Corrupt("the database files are corrupt".into())
        }
        sled::Error::Io(_)
        | sled::Error::CollectionNotFound(_)
        | sled::Error::Unsupported(_)
        | sled::Error::ReportableBug(_) => failed(error),
    }
}

/// Classifies an error from reading `subject`. A checksum mismatch or truncated file is corruption. `EIO` may
/// be a lost sector or transient. Other OS errors say nothing about the stored data, and neither does sled's
/// repetition of a failed write, which has lost its error code.
pub(crate) fn read_error(subject: impl std::fmt::Display, error: sled::Error) -> StoreError {
    let message = format!("cannot read {subject}: {error}");
    match &error {
        sled::Error::Corruption { .. } => StoreError::Corrupt(message),
        sled::Error::Io(io) if io.kind() == ErrorKind::UnexpectedEof => StoreError::Corrupt(message),
        sled::Error::Io(io) if io.raw_os_error() == Some(Errno::IO.raw_os_error()) => {
            StoreError::Unreadable(message)
        }
        _ => sled_error(error),
    }
}

/// Turns a panic into an error. sled panics on some corruption and on `EIO`; the panic message distinguishes
/// them.
pub(crate) fn guarded<T>(open: impl FnOnce() -> Result<T, StoreError>) -> Result<T, StoreError> {
    catch_unwind(AssertUnwindSafe(open)).unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().map(String::as_str).unwrap_or_default();
        let refused = format!("code: {},", Errno::IO.raw_os_error());
        let subject = "cannot read the database files".to_owned();
        Err(if text.contains(&refused) {
            StoreError::Unreadable(subject)
        } else {
            StoreError::Corrupt(subject)
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use anser_machine::TableId;
    use anser_storage::store::TreeName;

    #[test]
    fn truncation_is_corruption_but_io_errors_are_not() {
        let io = |errno: Errno| sled::Error::Io(errno.into());
        let table = TreeName::Table(TableId(1));
        let cut_off = sled::Error::Io(ErrorKind::UnexpectedEof.into());
        assert!(matches!(read_error(table, cut_off), StoreError::Corrupt(_)));
        assert!(matches!(read_error(table, io(Errno::IO)), StoreError::Unreadable(_)));
        assert!(matches!(read_error(table, io(Errno::NOSPC)), StoreError::Failed(_)));
        // sled clones the error of a failed write for later callers.
        assert!(matches!(read_error(table, io(Errno::IO).clone()), StoreError::Failed(_)));
    }
}
