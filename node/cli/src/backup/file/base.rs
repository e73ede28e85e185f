//! `--base` and `--full-every`: chooses the base of an incremental backup.
//!
//! A file that is named must be usable. A pattern serves unattended jobs, so it falls back to a full backup.

use super::difference::unusable;
use super::series::Series;
use crate::backup::format::{
    BackupBatches, BackupHeader, BackupReader, BadBackup, BaseId, CHAIN_FILES_MAX, Chain,
};
use crate::failure::Failure;
use crate::{output, parse};
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

/// The options of incremental backups.
#[derive(Debug, clap::Args)]
pub(crate) struct BaseArgs {
    /// Save only the difference from this backup; with {time}, from the newest match. Repeat the option to
    /// name earlier files of the chain that are in other directories, as with --verify
    #[arg(long, value_name = "OLD", value_parser = parse::path())]
    pub base: Vec<PathBuf>,
    /// Write a full backup if the base's chain already has N files [default with {time}: 32]
    #[arg(
        long,
        value_name = "N",
        requires = "base",
        value_parser = clap::value_parser!(u8).range(1..=CHAIN_FILES_MAX as i64)
    )]
    full_every: Option<u8>,
}

/// A base whose chain is complete, as far as the headers show.
pub(crate) struct BaseBackup {
    pub path: PathBuf,
    pub id: BaseId,
    pub chain: Chain<File>,
}

impl BaseArgs {
    /// The base for a backup with this header at `target`, or `None` if the backup must be a full one.
    pub async fn choose(&self, target: &Path, header: &BackupHeader) -> Result<Option<BaseBackup>, Failure> {
        let Some(first) = self.base.first() else { return Ok(None) };
        let series = Series::of(first);
        let base = match &series {
            Some(series) => self.open_newest(series, header).await?,
            None => Some(self.open(first, header).map_err(|failure| unusable(first, failure))?),
        };
        let Some(base) = base else { return Ok(None) };
        let files = base.files();
        // A backup of a series never replaces a file.
        if Series::of(target).is_none() && files.iter().any(|(id, _)| id.is_at(target)) {
            return Err(Failure::usage("this file belongs to the chain of the base; choose another name"));
        }
        if files.len() < self.full_every.map_or(CHAIN_FILES_MAX, usize::from) {
            return Ok(Some(base));
        }
        let reason = format!("its chain already has {} files", files.len());
        if series.is_none() && self.full_every.is_none() {
            return Err(unusable(first, Failure::usage(reason)));
        }
        output::note(&format!("writing a full backup after {}: {reason}", base.path.display()));
        Ok(None)
    }

    async fn open_newest(
        &self,
        series: &Series<'_>,
        header: &BackupHeader,
    ) -> Result<Option<BaseBackup>, Failure> {
        let now = series.at(SystemTime::now());
        let Some(newest) = series.files()?.into_iter().rfind(|path| *path <= now) else {
            output::note("writing a full backup: no file matches --base");
            return Ok(None);
        };
        let warn = |failure: &Failure| {
            let newest = newest.display();
            output::note(&format!(
                "warning: writing a full backup, since {newest} is no usable base: {failure}"
            ));
        };
        Ok(self.open_verified(&newest, header).await.inspect_err(warn).ok())
    }

    /// Reads the whole chain first. If only the scan found its damage, every later run would fail too.
    async fn open_verified(&self, path: &Path, header: &BackupHeader) -> Result<BaseBackup, Failure> {
        BackupBatches::start(self.open(path, header)?.chain).finish().await?;
        self.open(path, header)
    }

    fn open(&self, path: &Path, header: &BackupHeader) -> Result<BaseBackup, Failure> {
        if path == Path::new("-") || !fs::metadata(path).map_err(BadBackup::Unreadable)?.is_file() {
            return Err(Failure::usage("a base must be a regular file"));
        }
        let open = || File::open(path).map_err(BadBackup::Unreadable);
        // This finds an incomplete file before the scan instead of after it.
        BackupReader::open(open()?)?.skim()?;
        let file = open()?;
        let chain = Chain::open(file.try_clone().map_err(BadBackup::Unreadable)?, path, &self.base)?;
        if let Some(difference) = chain.header().origin_difference(header) {
            return Err(Failure::usage(difference));
        }
        let id = BaseId::of(&file, path, chain.header().started_at_ms).map_err(BadBackup::Unreadable)?;
        Ok(BaseBackup { path: path.to_owned(), id, chain })
    }
}

impl BaseBackup {
    /// The files of the chain, from this base to the full backup.
    pub fn files(&self) -> Vec<(BaseId, PathBuf)> {
        let files = [(&self.id, self.path.as_path())].into_iter().chain(self.chain.bases());
        files.map(|(id, path)| (id.clone(), path.to_owned())).collect()
    }
}

/// Fails if another job has deleted or replaced one of a chain's [files](BaseBackup::files).
pub(crate) fn require_unchanged(files: &[(BaseId, PathBuf)]) -> Result<(), Failure> {
    match files.iter().find(|(id, path)| !id.is_at(path)) {
        Some((_, path)) => {
            Err(unusable(path, Failure::usage("it was deleted or replaced during the backup")))
        }
        None => Ok(()),
    }
}
