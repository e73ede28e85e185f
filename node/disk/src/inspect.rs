//! Offline inspection of a data directory: reports its identity, and verifies or salvages its data.
//!
//! Invariant: the directory is never modified. sled can only open a database for writing, and repairs,
//! truncates and rewrites it on open, so it is given a temporary copy of the databases, and of one volume at
//! a time. A hang or panic in sled is reported as corruption. A protected commit log is recovered in the
//! copy, so its segments are reported as the next start will leave them.
//!
//! Deliberately absent: repair. A corrupt replica is rebuilt from the other replicas, never merged from.

mod copy;
mod directory;
mod report;
mod salvage;
mod verify;
mod volumes;

pub use report::{CorruptPart, DirectoryInfo, InspectError, InspectEvent};
pub use salvage::{SalvagedDirectory, SalvagedTables};

use copy::Scratch;
use report::{STORE, UNREADABLE};
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::sync::mpsc;

/// Capacity of the channel from the reader thread.
const AHEAD_MAX: usize = 1024;
/// Minimum time allowed between two findings.
const TIMEOUT_MIN: Duration = Duration::from_secs(60);
/// The timeout grows by one second per this many bytes, since opening reads much of the store.
const BYTES_A_SECOND_MIN: u64 = 20 << 20;

/// Options for [`inspect`].
#[derive(Clone, Debug, Default)]
pub struct InspectOptions {
    /// Parent directory for the temporary copy. Defaults to the parent of the data directory.
    pub scratch: Option<PathBuf>,
    /// Maximum time between two findings before the store is considered hung. By default it depends on the
    /// store's size.
    pub timeout: Option<Duration>,
}

/// Inspects a whole data directory while holding its lock, and passes each finding to `report`. Dropping the
/// future removes the temporary copy.
pub async fn inspect(
    dir: &Path,
    options: &InspectOptions,
    mut report: impl FnMut(InspectEvent),
) -> Result<(), InspectError> {
    let _lock = directory::lock(dir)?;
    let identity_info = directory::identity_info(dir, &mut report)?;
    let positions = directory::witness(dir, &mut report)?;
    let Some(store) = directory::store(dir, &mut report)? else { return Ok(()) };
    report(InspectEvent::OnDisk(store.bytes()));
    let beside = dir.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let scratch = options.scratch.as_deref().unwrap_or(beside);
    let copied = Scratch::copy(&store, scratch).await?;
    let timeout =
        options.timeout.unwrap_or(TIMEOUT_MIN + Duration::from_secs(store.bytes() / BYTES_A_SECOND_MIN));
    let (sender, mut found) = mpsc::channel(AHEAD_MAX);
    let shards = identity_info.map_or(u32::MAX, |identity_info| identity_info.shards);
    let subject =
        verify::StoreToVerify { copy: copied.path.clone(), volumes: store.volumes(), shards, positions };
    verify::start(subject, sender)
        .map_err(|error| InspectError::Failed { path: dir.to_path_buf(), description: error.to_string() })?;
    loop {
        match tokio::time::timeout(timeout, found.recv()).await {
            Ok(Some(event)) => report(event),
            Ok(None) => return Ok(()),
            Err(_) => {
                let description = format!("no response for {} s", timeout.as_secs());
                report(InspectEvent::Corruption(CorruptPart {
                    place: STORE,
                    description,
                    meaning: UNREADABLE,
                }));
                return Ok(());
            }
        }
    }
}
