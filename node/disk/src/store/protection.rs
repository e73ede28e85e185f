//! Starts to protect the commit log once the directory has format 12.

use super::{Store, lock};
use crate::jobs::TableJob;
use crate::log_files::LogDirectory;
use crate::sled_trees::errors::failed;
use anser_proto::Capability;
use anser_storage::store::StoreError;
use anser_storage::store::frame::Salt;
use anser_storage::store::protection::LogProtection;

impl Store {
    /// The slot copies and the tail files.
    pub fn log_files(&self) -> LogDirectory<'_> {
        LogDirectory::of(&self.store_dir)
    }

    /// Whether the directory's format allows a protected log.
    pub fn may_protect_log(&self) -> bool {
        lock(&self.identity).required_version.supports(Capability::DamageRecovery)
    }

    /// Starts the protection. Every segment with records must be sealed, and no commit may be in progress.
    pub fn protect_log(&self) -> Result<LogProtection, StoreError> {
        let mut salt = Salt([0; 8]);
        getrandom::fill(&mut salt.0).map_err(failed)?;
        let segments = self.segments().clone();
        let protection = LogProtection::begin(&self.trees, &mut self.log_files(), &segments, salt)?;
        self.extend_witness(&protection)?;
        // Appending the older records again protects them too.
        self.port.tables.push([TableJob::Relocate { segments: segments.sealed() }]);
        Ok(protection)
    }

    /// Adds the LSNs to the witness. That makes the file longer, so a power failure could tear it until it
    /// is synced.
    pub(super) fn extend_witness(&self, protection: &LogProtection) -> Result<(), StoreError> {
        let mut witness = lock(&self.witness);
        let grows = witness.positions().lsns.is_none();
        witness.record(|positions| positions.logged(protection.durable()))?;
        if grows { witness.sync() } else { Ok(()) }
    }
}
