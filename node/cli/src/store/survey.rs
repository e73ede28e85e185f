//! Inspects a data directory with a progress bar, and collects the findings for `store check` and `store
//! stat`.

use super::DirectoryArgs;
use crate::failure::{Failure, FailureKind};
use crate::output::progress;
use anser_node::disk::inspect::{DirectoryInfo, InspectEvent, InspectOptions, inspect};
use anser_storage::store::Manifest;
use anser_storage::store::check::{Finding, SegmentStats, TableStats};
use indicatif::ProgressBar;
use serde::Serialize;
use std::task::Poll;
use std::time::Instant;
use tokio::signal::unix::{SignalKind, signal};

/// Maximum number of problems that are listed. Further ones are only counted.
const PROBLEMS_MAX: usize = 1000;

/// One corrupt item, as reported to the user.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ProblemJson {
    /// The location of the corruption.
    pub place: String,
    /// The nature of the corruption.
    #[serde(rename = "what")]
    pub description: String,
    /// Its consequence for the node.
    pub meaning: &'static str,
}

/// The findings of an inspection.
#[derive(Debug, Default)]
pub struct StoreSurvey {
    pub whose: Option<DirectoryInfo>,
    pub on_disk: u64,
    pub manifest: Manifest,
    pub void_trees: u64,
    /// The number of keys of the largest key group, and its first store key.
    pub largest_group: Option<(u64, bytes::Bytes)>,
    /// The ID and size in bytes of each slot.
    pub slots: Vec<(u8, u64)>,
    pub segments: Vec<SegmentStats>,
    pub tables: Vec<TableStats>,
    pub blocks: u64,
    /// Total bytes verified.
    pub bytes: u64,
    /// The first `PROBLEMS_MAX` problems.
    pub damages: Vec<ProblemJson>,
    /// The total number of problems.
    pub damaged: usize,
    pub seconds: f64,
}

impl StoreSurvey {
    /// Inspects a directory. SIGINT, SIGTERM or SIGHUP cancels the inspection and removes the temporary copy.
    pub async fn of(directory: &DirectoryArgs, label: &'static str) -> Result<StoreSurvey, Failure> {
        let started = Instant::now();
        let mut survey = StoreSurvey::default();
        let bar = progress::bar(label, Some(0), true);
        let options = InspectOptions { scratch: directory.scratch.clone(), timeout: None };
        let inspected = tokio::select! {
            inspected = inspect(&directory.dir, &options, |report| survey.take(report, &bar)) => inspected.map_err(Failure::usage),
            _ = termination_signal() => Err(Failure::new(FailureKind::Interrupted, "interrupted")),
        };
        bar.finish_and_clear();
        inspected?;
        survey.seconds = started.elapsed().as_secs_f64();
        Ok(survey)
    }

    /// Whether no corruption was found.
    pub fn is_intact(&self) -> bool {
        self.damaged == 0
    }

    /// Fails if any corruption was found.
    pub fn require_intact(&self) -> Result<(), Failure> {
        match self.damaged {
            0 => Ok(()),
            damaged => Err(Failure::usage(format!(
                "{damaged} corrupt items; leave the directory in place: the node restores what it can from \
                 parity, and rebuilds the rest from other replicas; restore a backup only if data is lost and \
                 no other replica exists"
            ))),
        }
    }

    /// Total number of commit log records.
    pub fn log_records(&self) -> u64 {
        self.segments.iter().map(|segment| segment.records).sum()
    }

    fn take(&mut self, report: InspectEvent, bar: &ProgressBar) {
        match report {
            InspectEvent::DirectoryInfo(whose) => self.whose = Some(whose),
            InspectEvent::OnDisk(bytes) => self.on_disk = bytes,
            InspectEvent::Corruption(damage) => {
                self.damage(damage.place.into(), damage.description, damage.meaning)
            }
            InspectEvent::Store(finding) => self.find(finding, bar),
        }
    }

    fn find(&mut self, finding: Finding, bar: &ProgressBar) {
        let mut verified = 0;
        match finding {
            Finding::Manifest(manifest, bytes) => {
                bar.inc_length(manifest.table_bytes());
                self.manifest = manifest;
                self.bytes += bytes;
            }
            Finding::Unlisted(trees) => self.void_trees = trees,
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
            Finding::LargestKeyGroup { first, keys } => {
                self.largest_group = self.largest_group.take().max(Some((keys, first)))
            }
            Finding::Table(table) => self.tables.push(table),
            Finding::Corruption { place, description } => {
                self.damage(place.to_string(), description, place.meaning())
            }
        }
        self.bytes += verified;
        bar.inc(verified);
    }

    fn damage(&mut self, place: String, description: String, meaning: &'static str) {
        self.damaged += 1;
        if self.damages.len() < PROBLEMS_MAX {
            self.damages.push(ProblemJson { place, description, meaning });
        }
    }
}

/// Waits for SIGINT, SIGTERM or, unless it is ignored, SIGHUP.
async fn termination_signal() {
    let hangup = SignalKind::hangup();
    let mut signals = [SignalKind::interrupt(), SignalKind::terminate(), hangup]
        .into_iter()
        .filter(|kind| *kind != hangup || !crate::platform::ignores_hangup())
        .filter_map(|kind| signal(kind).ok())
        .collect::<Vec<_>>();
    std::future::poll_fn(|context| {
        let received = signals.iter_mut().any(|signal| signal.poll_recv(context).is_ready());
        if received { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
}

/// Silences panics outside the main thread. sled panics on corrupt data, also in its own threads, and those
/// panics are reported as corruption.
pub(super) fn silence_panics_of_other_threads() {
    let usual = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        if std::thread::current().name() == Some("main") {
            usual(panic);
        }
    }));
}
