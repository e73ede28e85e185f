//! `anser backup`: streams keyspace definitions, access rules and keys into one file while the cluster
//! serves, or verifies such a file.
//!
//! The [`format`](mod@format) of a backup is the same in a [`file`](mod@file) and in a [`repository`], which
//! saves changes continuously. [`restore`] reads both.
//!
//! Linearizable keyspaces are saved as one snapshot where possible. The others are consistent per key.

mod access;
mod contents;
mod file;
pub mod format;
pub mod repository;
pub mod restore;
pub mod salvage;

use crate::bulk::full_scan::{FullScan, FullScanArgs, SnapshotChoice, Snapshots};
use crate::bulk::preflight::no_keyspace;
use crate::bulk::saved::{BackupPart, SavedKeyspace};
use crate::bulk::sink::OutputSink;
use crate::clock::now_ms;
use crate::failure::Failure;
use crate::interruption::interruptible;
use crate::ring_error::explain;
use crate::{ClientArgs, definition, output, parse};
use anser_client::access::AccessList;
use anser_client::ring::Ring;
use anser_client::{Client, KeyspaceName};
use anser_model::KeyspaceId;
use contents::{BackupContents, KeyCounts};
use file::base::{self, BaseArgs, BaseBackup};
use file::destination::{self, Destination};
use file::difference::BaseDiff;
use file::series::Series;
use file::{dependencies, retention};
use format::{BackupEncoder, BackupHeader, BackupSummary};
use repository::continuous::{RepositoryArgs, RepositoryCommand};
use std::collections::BTreeSet;
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::time::{Instant, SystemTime};

/// Arguments of `anser backup`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  anser backup --repository s3://backups/shop --follow --keep-for 14d
  anser backup --repository /backups/shop --list --max-age 5m
  anser backup nightly.anser
  anser backup users.anser --keyspace users sessions
  anser backup - | ssh vault 'cat > new && anser backup --verify new && mv new nightly.anser'
  anser backup part1.anser --part 1/2
  anser backup '/backups/shop-{time}.anser' --keep 7
  anser backup monday.anser --base sunday.anser
  anser backup 'shop-{time}.anser' --base 'shop-{time}.anser' --full-every 7 --keep 14
  anser backup --verify nightly.anser

A repository gets a full copy, and then only the keys that change. Each round is a restore point, and
an interrupted one resumes. A keyspace without --feed is copied whole in each run or, with --follow,
once per generation. The credentials and the endpoint of a bucket come from the AWS_* variables.

The cluster keeps serving. A file holds every write that was acknowledged before it started and
reached one of the replicas read, or a newer version of that key. Nodes that could not be read,
undelivered hints and keyspaces that were dropped meanwhile are reported, and recorded in the file.
Grants and revocations are saved with an operator's certificate.

Linearizable keyspaces are saved as one snapshot, with whole transactions and collections. Their
writes pause for a moment. A snapshot may include a write whose outcome was unknown. Available
keyspaces, and backups with --part, are consistent per key only. The file records which it holds.

With --base, the file holds only the keys that differ from that backup, and a restore needs both.
The cluster still reads every key. --keep never deletes the base of a file in the same directory.

--keep spares, with a warning, backups of another cluster or part, those with over four times as many
keys as the new one, those from before a collection lost pages, and those dated in the future.

An existing FILE is replaced only by a complete backup. The file is compressed, but not encrypted.")]
pub struct BackupArgs {
    /// File to write, or - for stdout; with --verify, file to read, or - for stdin. In the name of a file to
    /// write, {time} stands for the current UTC time
    #[arg(value_parser = parse::path(), required_unless_present = "repository")]
    file: Option<PathBuf>,
    /// Keyspaces to back up [default: all]
    #[arg(long, value_name = "NAME", value_parser = parse::keyspace, value_delimiter = ',')]
    #[arg(help_heading = "Reading the cluster")]
    keyspace: Vec<KeyspaceName>,
    // The further names in `--keyspace A B`. An option with several values would consume a FILE after it.
    #[arg(hide = true, value_name = "NAME", value_parser = parse::keyspace, requires = "keyspace")]
    more_keyspaces: Vec<KeyspaceName>,
    /// After a complete backup, delete all but the newest N files whose names match FILE and its {time}
    #[arg(long, value_name = "N", help_heading = "Files")]
    keep: Option<NonZeroUsize>,
    /// Fail if linearizable keyspaces cannot be saved as a snapshot, instead of scanning them with a warning
    #[arg(long, conflicts_with_all = ["no_snapshot", "verify"], help_heading = "Files")]
    snapshot: bool,
    /// Scan linearizable keyspaces key by key. That pauses no writes, and saves only decided values
    #[arg(long, conflicts_with = "verify", help_heading = "Files")]
    no_snapshot: bool,
    #[command(flatten, next_help_heading = "Files")]
    incremental: BaseArgs,
    #[command(flatten, next_help_heading = "Repositories")]
    continuous: RepositoryArgs,
    /// Instead of writing, check that FILE or the repository is complete and intact; needs no cluster
    #[arg(long, conflicts_with_all = ["keyspace", "part", "consistency", "hint_wait", "keep", "full_every"])]
    #[arg(conflicts_with = "allow_lost_pages", group = "inspection", help_heading = "Inspection")]
    verify: bool,
    #[command(flatten, next_help_heading = "Reading the cluster")]
    scan: FullScanArgs,
    #[command(flatten, next_help_heading = None)]
    client: ClientArgs,
}

impl BackupArgs {
    pub async fn run(self) -> Result<(), Failure> {
        let Some(url) = &self.continuous.repository else { return Box::pin(self.run_on_file()).await };
        let mut keyspaces: Vec<KeyspaceName> =
            self.keyspace.iter().chain(&self.more_keyspaces).cloned().collect();
        // In `--keyspace A B`, the second name has taken the place of FILE.
        if let Some(file) = &self.file {
            match parse::keyspace(&file.to_string_lossy()) {
                Ok(name) if !keyspaces.is_empty() => keyspaces.push(name),
                _ => return Err(Failure::usage("backup: name either a FILE or a --repository")),
            }
        }
        let client = self.client.within(self.scan.timeout);
        let command = RepositoryCommand {
            url,
            args: &self.continuous,
            keyspaces,
            verify: self.verify,
            scan: &self.scan,
            client,
        };
        Box::pin(command.run()).await.map_err(|failure| failure.at(format_args!("backup {url}")))
    }

    /// FILE, which is absent only with `--repository`.
    fn file(&self) -> &Path {
        self.file.as_deref().unwrap_or(Path::new(""))
    }

    async fn run_on_file(&self) -> Result<(), Failure> {
        let started = Instant::now();
        let writes_to_stdout = !self.verify && destination::is_stdout(self.file());
        let series = if self.verify { None } else { Series::of(self.file()) };
        let file =
            series.as_ref().map_or_else(|| self.file().to_owned(), |series| series.at(SystemTime::now()));
        let failed = |failure: Failure| failure.at(format_args!("backup {}", file.display()));
        if self.keep.is_some() && series.is_none() {
            return Err(failed(Failure::usage(
                "--keep needs {time} in the file name, as in shop-{time}.anser",
            )));
        }
        if self.snapshot && self.scan.part != BackupPart::ALL {
            return Err(failed(Failure::usage(
                "a backup with --part is no snapshot; omit one of the options",
            )));
        }
        let (contents, file) = match self.verify {
            true => {
                let verify = |opened| BackupContents::verify(opened, &file, &self.incremental.base);
                let contents = contents::open(&file).and_then(verify);
                (contents.map_err(failed)?, file.clone())
            }
            false => self.back_up(&file, series.as_ref()).await.map_err(failed)?,
        };
        BackupContents::warn_of_omissions(&contents.summary);
        if let Some(reason) = &contents.access_omitted {
            output::note(&format!("warning: grants and revocations were not saved: {reason}"));
        }
        let took = started.elapsed();
        let totals = contents.totals();
        let details = contents.details();
        let report = match (self.client.json, self.verify) {
            (true, _) => contents.json(&file, took).to_string(),
            (false, true) => format!("intact: {totals} from {}{details}", contents.origin()),
            (false, false) => {
                let to = series.as_ref().map(|_| format!(" to {}", file.display())).unwrap_or_default();
                format!("backed up {totals}{to} in {:.2} s{details}", took.as_secs_f64())
            }
        };
        if writes_to_stdout {
            output::note(&report);
            return Ok(());
        }
        output::line(&report)?;
        let Some((series, keep)) = series.zip(self.keep) else { return Ok(()) };
        let deleted = retention::delete_old(&series, &file, &contents, keep);
        deleted.map_err(|failure| failed(failure.and("the new backup is complete")))
    }

    /// Writes the backup, and returns it with its final path.
    async fn back_up(
        &self,
        path: &Path,
        series: Option<&Series<'_>>,
    ) -> Result<(BackupContents, PathBuf), Failure> {
        let (destination, file) = Destination::open(path, series)?;
        let mut snapshots = Snapshots::new(self.snapshot_choice());
        let write = async |client: &Client| {
            let written = self.write(client, &mut snapshots, OutputSink::start(file)).await;
            snapshots.release().await;
            written
        };
        let written = interruptible(self.client.within(self.scan.timeout).run(write)).await;
        // After a signal, the snapshot's client is still connected.
        snapshots.release().await;
        match (written, destination) {
            (Ok(contents), destination) => {
                let replaces = matches!(destination, Destination::File { .. });
                let orphans = if replaces { dependencies::dependents_of(path) } else { Vec::new() };
                let path = destination.commit()?.unwrap_or_else(|| path.into());
                for orphan in orphans {
                    output::note(&format!(
                        "warning: the replaced file was the base of {}, whose chain can no longer be restored; \
                         use {{time}} in the names of a chain",
                        orphan.display()
                    ));
                }
                Ok((contents, path))
            }
            (Err(failure), Destination::Stream) => Err(failure.and("the backup is incomplete")),
            (Err(failure), Destination::File { .. } | Destination::Series { .. }) => {
                Err(failure.and("no file was created or changed"))
            }
        }
    }

    async fn write(
        &self,
        client: &Client,
        snapshots: &mut Snapshots,
        mut sink: OutputSink,
    ) -> Result<BackupContents, Failure> {
        let ring = explain(client, client.newest_ring().await).await?;
        let mut keyspaces = self.keyspaces(&ring)?;
        let (access, access_omitted) = match access::fetch(&self.client.within(self.scan.timeout)).await {
            Ok(access) => (access, None),
            Err(failure) => (AccessList::default(), Some(failure.line)),
        };
        let mut header = self.header(client, access).await?;
        let base = self.incremental.choose(self.file(), &header).await?;
        let base_files = base.as_ref().map(BaseBackup::files).unwrap_or_default();
        header.base = base.as_ref().map(|base| base.id.clone());
        let mut difference = base.map(|base| BaseDiff::start(&base.path, base.chain));
        if let Some(difference) = &difference {
            keyspaces.sort_by_key(|known| difference.index_of(&known.keyspace.name).unwrap_or(usize::MAX));
        }
        header.keyspaces = keyspaces.iter().map(SavedKeyspace::from).collect();
        let (mut encoder, first) = BackupEncoder::start(header.clone());
        sink.write(first).await?;
        let mut scan = FullScan::prepare(client, &self.scan, &header.keyspaces).await;
        snapshots.select(&header.keyspaces, header.part == BackupPart::ALL);
        let mut keys = Vec::new();
        let mut dropped_keyspaces = BTreeSet::new();
        for (index, (definition, current)) in header.keyspaces.iter().zip(&keyspaces).enumerate() {
            let id = current.keyspace.id;
            encoder.keyspace(index);
            difference.iter_mut().for_each(|difference| difference.select(&definition.name));
            let mut counts = KeyCounts::default();
            let mut save = async |saved| {
                counts.add(&saved);
                let bytes = match &mut difference {
                    Some(difference) => {
                        difference.encode(&mut encoder, saved, |key| ring.scan_position(id, key)).await?
                    }
                    None => encoder.key(saved),
                };
                sink.write(bytes).await
            };
            let mut has_file_failed = false;
            let write = async |saved| save(saved).await.inspect_err(|_| has_file_failed = true);
            if let Err(failure) = scan.read(definition, snapshots, write).await {
                if has_file_failed || !was_dropped(client, id).await {
                    return Err(failure);
                }
                dropped_keyspaces.insert(definition.name.clone());
            }
            keys.push(counts);
        }
        if let Some(difference) = difference {
            difference.finish().await?;
        }
        base::require_unchanged(&base_files)?;
        let summary = BackupSummary {
            keys: encoder.keys(),
            unread_nodes: scan.omissions.unread_nodes.into_iter().collect(),
            undelivered_hints: scan.omissions.undelivered_hints,
            dropped_keyspaces,
            snapshot: snapshots.saved.clone(),
            torn: scan.omissions.torn,
            lost: scan.omissions.lost,
        };
        sink.write(encoder.finish(summary.clone())).await?;
        let bases = base_files.into_iter().map(|(_, path)| path).collect();
        Ok(BackupContents { header, keys, summary, bytes: sink.finish().await?, bases, access_omitted })
    }

    fn snapshot_choice(&self) -> SnapshotChoice {
        match (self.snapshot, self.no_snapshot) {
            (true, _) => SnapshotChoice::Required,
            (false, true) => SnapshotChoice::Off,
            (false, false) => SnapshotChoice::Auto,
        }
    }

    /// The selected keyspaces.
    fn keyspaces(&self, ring: &Ring) -> Result<Vec<definition::KeyspaceSpec>, Failure> {
        let mut keyspaces = definition::KeyspaceSpec::all_in(ring);
        let selected: Vec<&KeyspaceName> = self.keyspace.iter().chain(&self.more_keyspaces).collect();
        if let Some(name) =
            selected.iter().find(|name| keyspaces.iter().all(|known| known.keyspace.name != ***name))
        {
            return Err(no_keyspace(name));
        }
        keyspaces.retain(|known| selected.is_empty() || selected.contains(&&known.keyspace.name));
        Ok(keyspaces)
    }

    /// The header, still without keyspaces and base.
    async fn header(&self, client: &Client, access: AccessList) -> Result<BackupHeader, Failure> {
        let cluster = client.cluster().await?;
        Ok(BackupHeader {
            started_at_ms: now_ms(),
            cluster_name: cluster.name,
            cluster_id: cluster.id,
            part: self.scan.part,
            keyspaces: Vec::new(),
            access,
            base: None,
        })
    }
}

/// Whether the newest ring lacks the keyspace. A scan's error does not tell: a node that lags behind calls a
/// new keyspace unknown, and a drop takes a restricted client's grant with it.
async fn was_dropped(client: &Client, keyspace: KeyspaceId) -> bool {
    client.newest_keyspaces().await.is_ok_and(|all| all.iter().all(|(known, _)| known.id != keyspace))
}
