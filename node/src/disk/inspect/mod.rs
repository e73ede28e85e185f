//! Looking at a data folder that no node uses: whose it is, and whether all that is in it is as it was stored.
//!
//! Keeps: nothing in the folder is changed. sled can be opened for writing only, and mends, cuts off and rewrites what it
//! finds; so it is given a copy of the store, which is removed at the end. A store that does not answer, or panics, is a
//! damage like others. Deliberately absent: repair. A damaged copy is refilled from the other replicas, not merged from.

mod copy;
mod directory;
mod reading;
mod report;

pub use report::{Damage, InspectError, Told, Whose};

use copy::Scratch;
use report::{STORE, UNREADABLE};
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::sync::mpsc;

/// Findings that wait to be told.
const AHEAD_MAX: usize = 1024;
/// How long the store may take for one answer, at least.
const PATIENCE_MIN: Duration = Duration::from_secs(60);
/// Bytes of the store for each of which it may take a second longer: opening reads much of it.
const BYTES_A_SECOND_MIN: u64 = 20 << 20;

/// How a folder is looked at.
#[derive(Clone, Debug, Default)]
pub struct InspectOptions {
    /// Where the copy is made; beside the folder if none.
    pub scratch: Option<PathBuf>,
    /// How long the store may be silent before it is given up; by its size if none.
    pub patience: Option<Duration>,
}

/// Looks at all of a data folder. It holds the folder's lock meanwhile. Dropped early, it leaves nothing behind.
pub async fn inspect(
    dir: &Path,
    options: &InspectOptions,
    mut tell: impl FnMut(Told),
) -> Result<(), InspectError> {
    let _lock = directory::lock(dir)?;
    let whose = directory::whose(dir, &mut tell)?;
    let reached = directory::witness(dir, &mut tell)?;
    let Some(store) = directory::store(dir, &mut tell)? else { return Ok(()) };
    tell(Told::OnDisk(store.bytes));
    let beside = dir.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let scratch = options.scratch.as_deref().unwrap_or(beside);
    let copied = Scratch::copy(&store, scratch).await?;
    let patience =
        options.patience.unwrap_or(PATIENCE_MIN + Duration::from_secs(store.bytes / BYTES_A_SECOND_MIN));
    let (sender, mut found) = mpsc::channel(AHEAD_MAX);
    let shards = whose.map_or(u32::MAX, |whose| whose.shards);
    reading::start(copied.path().to_path_buf(), shards, reached, sender)
        .map_err(|error| InspectError::Failed { path: dir.to_path_buf(), what: error.to_string() })?;
    loop {
        match tokio::time::timeout(patience, found.recv()).await {
            Ok(Some(told)) => tell(told),
            Ok(None) => return Ok(()),
            Err(_) => {
                let what = format!("it has not answered for {} s", patience.as_secs());
                tell(Told::Damage(Damage { place: STORE, what, meaning: UNREADABLE }));
                return Ok(());
            }
        }
    }
}
