//! Inspects a data directory with a progress bar, and collects the findings for `store check` and `store
//! stat`.

use super::DirectoryArgs;
use crate::failure::{Failure, FailureKind};
use crate::output::progress;
use anser_node::disk::inspect::{InspectOptions, Told, Whose, inspect};
use anser_storage::store::Manifest;
use anser_storage::store::check::{Finding, SegmentSeen, TableSeen};
use indicatif::ProgressBar;
use serde::Serialize;
use std::task::Poll;
use std::time::Instant;
use tokio::signal::unix::{SignalKind, signal};

/// Maximum number of problems that are listed. Further ones are only counted.
const DAMAGES_MAX: usize = 1000;

/// One corrupt item, as reported to the user.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct DamageJson {
    /// The location of the corruption.
    pub place: String,
    /// The nature of the corruption.
    pub what: String,
    /// Its consequence for the node.
    pub meaning: &'static str,
}

/// The findings of an inspection.
#[derive(Debug, Default)]
pub struct Survey {
    pub whose: Option<Whose>,
    pub on_disk: u64,
    pub manifest: Manifest,
    pub void_trees: u64,
    /// The ID and size in bytes of each slot.
    pub slots: Vec<(u8, u64)>,
    pub segments: Vec<SegmentSeen>,
    pub tables: Vec<TableSeen>,
    pub blocks: u64,
    /// Total bytes verified.
    pub bytes: u64,
    /// The first `DAMAGES_MAX` problems.
    pub damages: Vec<DamageJson>,
    /// The total number of problems.
    pub damaged: usize,
    pub seconds: f64,
}

impl Survey {
    /// Inspects a directory. SIGINT, SIGTERM or SIGHUP cancels the inspection and removes the temporary copy.
    pub async fn of(directory: &DirectoryArgs, what: &'static str) -> Result<Survey, Failure> {
        quiet_other_threads();
        let begun = Instant::now();
        let mut survey = Survey::default();
        let bar = progress::bar(what, Some(0), true);
        let options = InspectOptions { scratch: directory.scratch.clone(), patience: None };
        let inspected = tokio::select! {
            inspected = inspect(&directory.dir, &options, |told| survey.take(told, &bar)) => inspected.map_err(Failure::usage),
            _ = told_to_end() => Err(Failure::new(FailureKind::Interrupted, "interrupted")),
        };
        bar.finish_and_clear();
        inspected?;
        survey.seconds = begun.elapsed().as_secs_f64();
        Ok(survey)
    }

    /// Whether no corruption was found.
    pub fn is_sound(&self) -> bool {
        self.damaged == 0
    }

    /// Fails if any corruption was found.
    pub fn sound(&self) -> Result<(), Failure> {
        match self.damaged {
            0 => Ok(()),
            damaged => Err(Failure::usage(format!(
                "{damaged} corrupt items; leave the directory in place: on startup, the node discards untrusted data and \
                 rebuilds it from other replicas; restore a backup only if no other replica exists"
            ))),
        }
    }

    /// Total number of commit log records.
    pub fn log_records(&self) -> u64 {
        self.segments.iter().map(|segment| segment.records).sum()
    }

    fn take(&mut self, told: Told, bar: &ProgressBar) {
        match told {
            Told::Whose(whose) => self.whose = Some(whose),
            Told::OnDisk(bytes) => self.on_disk = bytes,
            Told::Damage(damage) => self.damage(damage.place.into(), damage.what, damage.meaning),
            Told::Store(finding) => self.find(finding, bar),
        }
    }

    fn find(&mut self, finding: Finding, bar: &ProgressBar) {
        let mut verified = 0;
        match finding {
            Finding::Manifest(manifest, bytes) => {
                bar.inc_length(manifest.tables.iter().map(|table| table.bytes).sum());
                self.manifest = manifest;
                self.bytes += bytes;
            }
            Finding::Void(trees) => self.void_trees = trees,
            Finding::Slot { name, bytes } => {
                self.slots.push((name, bytes));
                self.bytes += bytes;
            }
            Finding::Segment(segment) => {
                verified = segment.bytes;
                bar.inc_length(verified);
                self.segments.push(segment);
            }
            Finding::Block { bytes } => {
                verified = bytes;
                self.blocks += 1;
            }
            Finding::Table(table) => self.tables.push(table),
            Finding::Damage { place, what } => self.damage(place.to_string(), what, place.meaning()),
        }
        self.bytes += verified;
        bar.inc(verified);
    }

    fn damage(&mut self, place: String, what: String, meaning: &'static str) {
        self.damaged += 1;
        if self.damages.len() < DAMAGES_MAX {
            self.damages.push(DamageJson { place, what, meaning });
        }
    }
}

/// Waits for SIGINT, SIGTERM or, unless it is ignored, SIGHUP.
async fn told_to_end() {
    let hangup = SignalKind::hangup();
    let mut signals = [SignalKind::interrupt(), SignalKind::terminate(), hangup]
        .into_iter()
        .filter(|kind| *kind != hangup || !ignores_hangup())
        .filter_map(|kind| signal(kind).ok())
        .collect::<Vec<_>>();
    std::future::poll_fn(|context| {
        let told = signals.iter_mut().any(|signal| signal.poll_recv(context).is_ready());
        if told { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
}

/// Whether the process ignores SIGHUP, as under `nohup`.
fn ignores_hangup() -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let ignored =
        status.lines().find_map(|line| u64::from_str_radix(line.strip_prefix("SigIgn:")?.trim(), 16).ok());
    ignored.is_some_and(|signals| signals & 1 != 0)
}

/// Silences panics outside the main thread. sled panics on corrupt data, also in its own threads, and those
/// panics are reported as corruption.
fn quiet_other_threads() {
    let usual = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        if std::thread::current().name() == Some("main") {
            usual(panic);
        }
    }));
}
