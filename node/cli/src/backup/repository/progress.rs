//! The state of a generation after a segment: its points, and how far each keyspace has been read.
//!
//! postcard is positional, so the encoded fields never change. The skipped ones are in the
//! [annex](super::annex).

use super::{Ancestry, Timeline};
use anser_client::feed::FeedCursor;
use anser_model::KeyspaceId;
use serde::{Deserialize, Serialize};

/// A longer interval between two rounds is a [`Gap`]. An idle writer stores a round every minute.
pub const GAP_MS_MIN: u64 = 10 * 60_000;
/// Most gaps that a generation records.
const GAPS_MAX: usize = 16;

/// The origin of a segment's items, and the kind of the point that they lead to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SegmentKind {
    /// The feeds. The items apply to all later points.
    Round,
    /// A snapshot. The items apply only to the exact point that names the segment, if there is one.
    Exact,
}

/// How far a generation has been written.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    /// The keyspaces, in the order of the body's header.
    pub keyspaces: Vec<KeyspaceProgress>,
    /// The start of the unfinished round, if there is one.
    pub open_round: Option<PointStart>,
    pub first_round: Option<Point>,
    pub newest_round: Option<Point>,
    pub first_exact: Option<Point>,
    pub newest_exact: Option<Point>,
    /// Since when the generation has a point of each kind that it can have, and so replaces the older ones.
    pub complete_ms: Option<u64>,
    /// The cost of reading the segments of the first round, and the later ones, in bytes.
    pub first_weight: u64,
    pub later_weight: u64,
    /// The newest segment whose writer could read the access rules.
    pub access: Option<SavedAccess>,
    #[serde(skip)]
    pub scope: RepositoryScope,
    #[serde(skip)]
    pub omitted: OmittedKeyspaces,
    /// All keyspaces of the cluster, so that a dropped one can be told from one that is not selected.
    #[serde(skip)]
    pub existing: Vec<KeyspaceId>,
    /// The longest gaps between the generation's rounds, oldest first.
    #[serde(skip)]
    pub gaps: Vec<Gap>,
    /// The cluster's ring version just before the access rules were read. It orders them without a clock.
    #[serde(skip)]
    pub ring_version: Option<u64>,
    /// The most parts that a writer of this one has found at the repository's URL.
    #[serde(skip)]
    pub parts_found: usize,
    /// `None` in the first generation, and in one that release 0.6.0 has written to.
    #[serde(skip)]
    pub lineage: Option<Lineage>,
    /// As of the segment's time. `None` in a segment of release 0.6.0.
    #[serde(skip)]
    pub timeline: Option<Timeline>,
    #[serde(skip)]
    pub ancestry: Ancestry,
}

/// What a generation records so that the loss of an older one shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lineage {
    /// The generation that it replaces, and the number and the time of that one's last segment.
    pub generation: u64,
    pub last_segment: u64,
    pub last_ms: u64,
    /// The shortest `--keep-for` of its own writers.
    pub keep_for_ms: Option<u64>,
    /// When the newest access rules of the earlier generations were saved.
    pub access: Option<AccessDate>,
}

/// When access rules were saved. The epoch orders them across a correction of the repository's dates.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct AccessDate {
    pub epoch: u32,
    pub time_ms: u64,
}

/// Which of the selected keyspaces a repository holds. Its first writer decides that.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum RepositoryScope {
    /// Only those with a feed, as in a repository of release 0.6.0.
    #[default]
    Feeds,
    /// Also those without a feed, which are copied.
    All,
}

/// The selected keyspaces that exist, but that the writer leaves out.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OmittedKeyspaces {
    pub ids: Vec<KeyspaceId>,
    /// Their names in postcard, encrypted if the body is. Empty without IDs.
    pub sealed_names: Vec<u8>,
}

/// A period without a point: from the end of one round to the end of the next.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gap {
    pub from_ms: u64,
    pub to_ms: u64,
}

/// The move of a keyspace's feed to other replicas, which may lack writes that earlier points have.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SiteChange {
    /// The data centre that was read before; `None` for all.
    pub from: Option<String>,
    /// The end of the keyspace's last round there.
    pub before_ms: u64,
}

/// A segment that has the cluster's access rules, and its time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedAccess {
    pub segment: u64,
    pub time_ms: u64,
}

/// How far a keyspace's feed has been read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyspaceProgress {
    pub id: KeyspaceId,
    /// The cursor after the last complete batch, rounded down so that it holds no key.
    pub cursor: Option<String>,
    /// Whether the unfinished round has passed the keyspace.
    pub is_read: bool,
    /// The start of the first round that has ended without it, until it catches up. Segment 0 means that
    /// an earlier generation has its newest round; the time is then at most the end of that round.
    pub behind_since: Option<PointStart>,
    /// Its newest points. They are older than the generation's while it is behind.
    pub round: Option<Point>,
    pub exact: Option<Point>,
    /// Whether it has no feed. Its round is then a full copy, and later rounds of the generation pass it by.
    #[serde(skip)]
    pub is_copied: bool,
    /// The latest change, which may have been in an earlier generation.
    #[serde(skip)]
    pub site_change: Option<SiteChange>,
    #[serde(skip)]
    pub unread: UnreadReplicas,
}

/// Whether a node was silent, or hints were undelivered, while a keyspace was read. An acknowledged write can
/// then be missing, if no majority held it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnreadReplicas {
    /// For the keyspace's newest round.
    pub in_round: bool,
    /// For what has been read since.
    pub since_round: bool,
}

/// The start of a point that is being written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PointStart {
    pub segment: u64,
    pub time_ms: u64,
}

/// A state that can be restored. Its times are Unix times in milliseconds, on which the clocks of the
/// writer and the nodes agree.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Point {
    /// The segments that were written for it. It also needs all earlier segments of rounds.
    pub first_segment: u64,
    pub last_segment: u64,
    /// It has every write that a majority held at this time, or a newer state of that key.
    pub started_ms: u64,
    /// It has no write that began after this time.
    pub ended_ms: u64,
}

impl SegmentKind {
    /// The name in reports and metrics.
    pub fn name(self) -> &'static str {
        match self {
            SegmentKind::Round => "round",
            SegmentKind::Exact => "exact",
        }
    }
}

impl Gap {
    pub fn length_ms(&self) -> u64 {
        self.to_ms.saturating_sub(self.from_ms)
    }
}

impl KeyspaceProgress {
    /// A keyspace of which nothing has been read.
    pub fn new(id: KeyspaceId) -> KeyspaceProgress {
        KeyspaceProgress {
            id,
            cursor: None,
            is_read: false,
            behind_since: None,
            round: None,
            exact: None,
            is_copied: false,
            site_change: None,
            unread: UnreadReplicas::default(),
        }
    }

    /// The data centre whose replicas its feed reads; `None` for all, or without a cursor.
    pub fn site(&self) -> Option<String> {
        let cursor = self.cursor.as_ref()?.parse::<FeedCursor>().ok()?;
        cursor.site().map(ToString::to_string)
    }

    /// The time of its newest round, which may be in an earlier generation.
    pub fn saved_ms(&self) -> Option<u64> {
        let inherited = self.behind_since.filter(|start| start.segment == 0);
        self.round.map(|point| point.ended_ms).or(inherited.map(|start| start.time_ms))
    }
}

impl Progress {
    /// How often the repository's dates had been set back.
    pub fn epoch(&self) -> u32 {
        self.timeline.map_or(0, |timeline| timeline.epoch)
    }

    /// The keyspaces that have a point.
    pub fn saved_ids(&self) -> Vec<KeyspaceId> {
        self.keyspaces.iter().filter(|known| known.round.is_some()).map(|known| known.id).collect()
    }

    /// The end of the newest point of the keyspace that is furthest behind. One without a round counts from
    /// the start of its copy. Copied keyspaces count only if there are no others.
    pub fn covered_ms(&self, kind: SegmentKind) -> Option<u64> {
        let has_feeds = self.keyspaces.iter().any(|known| !known.is_copied);
        let counted = self.keyspaces.iter().filter(|known| !(known.is_copied && has_feeds));
        let times_ms = counted.filter_map(|known| match (kind, known.round) {
            (SegmentKind::Round, Some(point)) => Some(point.ended_ms),
            (SegmentKind::Round, None) => known.behind_since.map(|start| start.time_ms),
            (SegmentKind::Exact, _) => known.exact.map(|point| point.ended_ms),
        });
        Some(times_ms.fold(self.newest(kind)?.ended_ms, u64::min))
    }

    /// Adopts a round, and records the gap before it.
    pub fn add_round(&mut self, point: Point) {
        if let Some(previous) = self.newest_round
            && point.ended_ms.saturating_sub(previous.ended_ms) > GAP_MS_MIN
        {
            self.gaps.push(Gap { from_ms: previous.ended_ms, to_ms: point.ended_ms });
        }
        if self.gaps.len() > GAPS_MAX {
            let shortest = self.gaps.iter().copied().min_by_key(Gap::length_ms);
            self.gaps.retain(|gap| Some(*gap) != shortest);
        }
        self.first_round.get_or_insert(point);
        self.newest_round = Some(point);
    }

    /// The keyspaces of which `predecessor` got a later round while this generation was being copied.
    pub fn overtaken_by(&self, predecessor: &Progress) -> Vec<KeyspaceId> {
        let mut overtaken = Vec::new();
        for known in &self.keyspaces {
            let old = predecessor.keyspaces.iter().find(|old| old.id == known.id);
            // A round that the predecessor has dated after the copy comes from a wrong clock.
            if let Some(own) = self.early_round(known)
                && let Some(other) = old.and_then(|old| self.early_round(old))
                && other.started_ms > own.started_ms
            {
                overtaken.push(known.id);
            }
        }
        overtaken
    }

    /// A keyspace's round, unless it ended after this generation became complete.
    pub fn early_round(&self, known: &KeyspaceProgress) -> Option<Point> {
        let end_ms = self.complete_ms.unwrap_or(self.newest_round?.ended_ms);
        known.round.filter(|point| point.ended_ms <= end_ms)
    }

    /// When the generation's newest access rules were saved.
    pub fn own_access_date(&self) -> Option<AccessDate> {
        self.access.map(|access| AccessDate { epoch: self.epoch(), time_ms: access.time_ms })
    }

    /// When the newest access rules of this generation and of the earlier ones were saved.
    pub fn access_date(&self) -> Option<AccessDate> {
        let own = self.own_access_date();
        // The predecessor of a complete generation gets no more segments.
        if own.zip(self.complete_ms).is_some_and(|(own, complete_ms)| complete_ms <= own.time_ms) {
            return own;
        }
        own.max(self.lineage.and_then(|lineage| lineage.access))
    }

    /// The newest point of a kind.
    pub fn newest(&self, kind: SegmentKind) -> Option<Point> {
        match kind {
            SegmentKind::Round => self.newest_round,
            SegmentKind::Exact => self.newest_exact,
        }
    }
}
