//! `anser store salvage`: writes everything that can be read in a stopped node's directory as a backup.
//!
//! It reads the store twice. The first pass takes the [`inventory`] that the file's header and the unfinished
//! transactions need. The second converts the keys, in the store's order: by partition, then by keyspace.
//!
//! Deliberately absent: merging several directories. A backup has values, but not their causal history.

mod inventory;
mod report;
mod spool;
#[cfg(test)]
mod tests;
mod writer;

use super::file::destination::{self, Destination};
use crate::failure::Failure;
use crate::files::directory_of;
use crate::interruption::interruptible;
use crate::output::{self, progress};
use crate::parse;
use anser_node::disk::inspect::SalvagedDirectory;
use anser_node::offline::SavedStatus;
use anser_storage::store::salvage::SalvagePass;
use inventory::Inventory;
use report::SalvageReport;
use std::fs::{File, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::Instant;
use tempfile::TempDir;
use tokio::sync::oneshot;
use writer::SalvageWriter;

/// Arguments of `anser store salvage`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  anser store salvage /var/lib/anser/data.aside-1 /mnt/spare/n1.anser
  anser store salvage /mnt/old-disk/data - --scratch /mnt/spare | ssh vault 'set -C; cat > n1.anser'

No node may be using DIR. It may be damaged, quarantined, read-only, of a removed member or of an
older release, and is never modified. Load FILE with `anser restore`.

The backup has only this node's replicas and hints, which can lack writes that other nodes have. The
report lists what could not be read, and the keys that may be stale or incomplete.

Exits with status 0 if the backup was written, even if some data was unreadable; `complete` in the
output of --json tells which. Exits with 2, and replaces no file, if damage left no key to save.")]
pub struct SalvageArgs {
    /// Data directory
    #[arg(value_parser = parse::path())]
    dir: PathBuf,
    /// File to write, or - for stdout
    #[arg(value_parser = parse::path())]
    file: PathBuf,
    /// Directory for temporary files [default: that of FILE, or the system's for a pipe]
    #[arg(long, value_name = "FOLDER", value_parser = parse::path())]
    scratch: Option<PathBuf>,
    /// Print the result as JSON
    #[arg(long)]
    json: bool,
}

impl SalvageArgs {
    pub async fn run(self) -> Result<(), Failure> {
        let started = Instant::now();
        let writes_to_stdout = destination::is_stdout(&self.file);
        let report = interruptible(self.write()).await;
        let report =
            report.map_err(|failure| failure.at(format_args!("store salvage {}", self.dir.display())))?;
        let took = started.elapsed();
        let text = if self.json { report.json(&self.file, took).to_string() } else { report.text(took) };
        if writes_to_stdout {
            output::note(&text);
            return Ok(());
        }
        output::line(&text)
    }

    /// Writes the backup. Dropping the future removes the temporary files.
    async fn write(&self) -> Result<SalvageReport, Failure> {
        if self.file != Path::new("-") {
            self.require_outside(&self.file)?;
        }
        let (destination, file) =
            Destination::open(&self.file, None).map_err(|failure| failure.at(self.file.display()))?;
        let scratch = self.create_scratch(&destination)?;
        let scratch_path = scratch.path().to_owned();
        let dir = self.dir.clone();
        let (done, outcome) = oneshot::channel();
        // The thread is never joined, because a failing disk can make it hang.
        std::thread::spawn(move || drop(done.send(salvage(&dir, &scratch_path, file))));
        let report = outcome.await.map_err(|_| Failure::bug("reading the directory panicked"))??;
        destination.commit()?;
        Ok(report)
    }

    fn create_scratch(&self, destination: &Destination<'_>) -> Result<TempDir, Failure> {
        let parent = match (&self.scratch, destination) {
            (Some(parent), _) => parent.clone(),
            (None, Destination::File { path, .. }) => directory_of(path).to_owned(),
            (None, _) => std::env::temp_dir(),
        };
        self.require_outside(&parent)?;
        // The copies have the data of every keyspace.
        let private = Permissions::from_mode(0o700);
        let created =
            tempfile::Builder::new().prefix(".anser-salvage-").permissions(private).tempdir_in(&parent);
        created.map_err(|error| spool::scratch_failure(&error))
    }

    fn require_outside(&self, path: &Path) -> Result<(), Failure> {
        let real = path.canonicalize().or_else(|_| directory_of(path).canonicalize());
        if let (Ok(real), Ok(dir)) = (real, self.dir.canonicalize())
            && real.starts_with(dir)
        {
            return Err(Failure::usage(format!(
                "{} is inside the data directory, which must stay unchanged; choose another place",
                path.display()
            )));
        }
        Ok(())
    }
}

/// Reads `dir`, and writes its keys to `file`.
fn salvage(dir: &Path, scratch: &Path, file: File) -> Result<SalvageReport, Failure> {
    let bar = progress::bar("opening", None, true);
    let mut directory =
        SalvagedDirectory::open(dir, scratch, &|bytes| bar.inc(bytes)).map_err(Failure::usage)?;
    bar.finish_and_clear();

    let bar = progress::bar("listing keys", None, false);
    let mut inventory = Inventory::new(directory.node, SavedStatus::of(&directory));
    let mut entries = 0;
    directory.store.read(&directory.tables, SalvagePass::Survey, |entry| {
        entries += 1;
        bar.inc(1);
        inventory.observe(&entry)
    })?;
    bar.finish_and_clear();

    let bar = progress::bar("salvaging", Some(entries), false);
    let mut writer = SalvageWriter::start(&inventory, scratch, file)?;
    directory.store.read(&directory.tables, SalvagePass::Complete, |entry| {
        bar.inc(1);
        writer.add(entry)
    })?;
    bar.finish_and_clear();
    writer.finish([directory.problems.clone(), inventory.problems(), directory.store.problems()].concat())
}
