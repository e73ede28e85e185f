//! `load --verify`: compares a stored value with its row, byte for byte.

use super::row::Row;
use crate::failure::{Failure, FailureKind};
use anser_client::Found;

/// Checks that the key has exactly one version, with the row's value.
pub(super) fn compare(row: &Row, found: &Found) -> Result<(), Failure> {
    match found.versions.as_slice() {
        [] => Err(Failure::new(FailureKind::Missing, "the key does not exist")),
        [version] if version.value == row.value => Ok(()),
        [version] => Err(Failure::new(
            FailureKind::Conflict,
            format!("the key has a different value ({} bytes)", version.value.len()),
        )),
        versions => Err(Failure::new(
            FailureKind::Conflict,
            format!("the key has {} conflicting versions", versions.len()),
        )),
    }
}
