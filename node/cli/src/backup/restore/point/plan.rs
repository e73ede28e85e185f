//! What a restore reads from one generation: the selected keyspaces, each up to its own point.

use crate::backup::format::BackupHeader;
use crate::backup::repository::search::Damage;
use crate::backup::repository::{AgeIdentity, Generation, Point, Preamble, Repository, SegmentKind};
use crate::bulk::saved::BackupPart;
use crate::clock::CLOCK_ERROR_MS_MAX;
use crate::output;
use anser_client::KeyspaceName;
use anser_model::KeyspaceId;
use indicatif::HumanDuration;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::OnceLock;
use std::time::Duration;

/// What a restore reads from one generation of one part.
pub(super) struct RestorePlan {
    pub repository: Repository,
    pub generation: Generation,
    pub identities: Vec<AgeIdentity>,
    /// It lists only the plan's keyspaces, and has no access rules.
    pub header: BackupHeader,
    /// A dropped keyspace may have had the same name, but not the same ID.
    pub keyspaces: BTreeMap<KeyspaceId, KeyspacePoint>,
    /// The last segment of the generation's first round.
    pub first_round_end: u64,
    /// The damage that has stopped a pass.
    pub damage: OnceLock<Damage>,
}

/// The point to which one part of a keyspace is restored.
#[derive(Clone, Debug)]
pub struct KeyspacePoint {
    pub name: KeyspaceName,
    /// The keyspace's index in the plan's header.
    pub index: usize,
    pub kind: SegmentKind,
    pub point: Point,
    /// Whether the restore has all that was saved of the keyspace for the requested time, in every part.
    pub is_complete: bool,
    /// Whether it is incomplete because its writer could not read some replicas or hints.
    pub has_unread: bool,
    /// The end of the last round before a change of the data centre that makes the point incomplete.
    pub site_changed_ms: Option<u64>,
    pub cluster_id: String,
    pub id: KeyspaceId,
    pub(super) part: BackupPart,
    pub(super) generation: u64,
    /// Whether the keyspace has no feed, so that its point is a full copy.
    pub(super) is_copied: bool,
    /// The nodes' time at its selection. The writes since the point's start may be missing.
    pub(super) selected_ms: u64,
    /// The time from the point's start to the requested time.
    pub(super) lag_ms: u64,
}

/// Whether a wrong clock has dated a point ahead.
pub(super) fn is_future(point: Point, now_ms: u64) -> bool {
    point.ended_ms > now_ms.saturating_add(CLOCK_ERROR_MS_MAX)
}

impl RestorePlan {
    /// The last segment that a selected keyspace needs.
    pub fn last_segment(&self) -> u64 {
        self.keyspaces.values().map(|keyspace| keyspace.point.last_segment).max().unwrap_or(0)
    }
}

impl KeyspacePoint {
    /// Whether a segment's items of this keyspace belong to the point.
    pub fn includes(&self, segment: &Preamble) -> bool {
        if segment.progress.keyspaces.iter().all(|known| known.id != self.id) {
            return false;
        }
        // A point builds on all earlier rounds, but never on an earlier exact point.
        if segment.number < self.point.first_segment {
            return segment.kind == SegmentKind::Round;
        }
        segment.kind == self.kind && segment.number <= self.point.last_segment
    }

    /// Identifies the saved keys of this point, whichever time has selected it.
    pub fn identity(&self) -> String {
        let Point { last_segment, started_ms, ended_ms, .. } = self.point;
        format!(
            "{} {} {} {} {} {last_segment} {started_ms} {ended_ms}",
            self.cluster_id,
            self.id.0,
            self.part,
            self.kind.name(),
            self.generation
        )
    }

    fn age_ms(&self) -> u64 {
        self.selected_ms.saturating_sub(self.point.started_ms)
    }

    /// The output of `--json`.
    pub fn json(&self) -> Value {
        json!({
            "keyspace": self.name.as_str(),
            "part": self.part.to_string(),
            "point": self.kind.name(),
            "consistency": if self.kind == SegmentKind::Exact { "snapshot" } else { "per_key" },
            "generation": self.generation,
            "segment": self.point.last_segment,
            "started_ms": self.point.started_ms,
            "ended_ms": self.point.ended_ms,
            "age_ms": self.age_ms(),
            "complete": self.is_complete,
            "copied": self.is_copied,
        })
    }

    /// What overwriting live keys with a copy costs. With `--follow`, a copy is as old as its generation.
    pub fn copy_warning(&self, deletes: bool) -> Option<String> {
        let deletion = if deletes { ", and the keys created since then are deleted" } else { "" };
        self.is_copied.then(|| {
            format!(
                "warning: keyspace {} has no feed, so it returns to its copy of {}, which is {} older than the \
                 requested time; good writes since that copy are undone too{deletion}; to keep them, restore \
                 with --into instead",
                self.name,
                output::utc_ms(self.point.started_ms),
                HumanDuration(Duration::from_millis(self.lag_ms))
            )
        })
    }

    /// The report's line.
    pub fn line(&self) -> String {
        let (kind, consistency) = match self.kind {
            SegmentKind::Exact => ("exact point", "with whole transactions"),
            SegmentKind::Round => ("round", "consistent per key"),
        };
        let kind = if self.is_copied { "copy without a feed" } else { kind };
        let part = if self.part == BackupPart::ALL { String::new() } else { format!(", part {}", self.part) };
        let age = match HumanDuration(Duration::from_millis(self.age_ms())) {
            _ if is_future(self.point, self.selected_ms) => "dated in the future".to_owned(),
            age if self.is_copied => format!("{age} old and without the writes since"),
            age => format!("{age} old"),
        };
        let time = output::utc_ms(self.point.ended_ms);
        format!("keyspace {}{part}: {kind} of {time}, {age}, {consistency}", self.name)
    }
}
