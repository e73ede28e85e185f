//! Decides which keyspaces are full on this node, from their sizes, their quotas and the free disk space.
//!
//! Invariant (I-634): a node that refuses writes for lack of space reaches no further margin, and one that
//! cannot even store deletes reports nothing. It protects its disk itself.
//!
//! Deliberately absent: refusing requests, which the coordinators do.

use crate::disk::Space;
use crate::runtime::switchboard::Switchboard;
use anser_host::EffectSink as _;
use anser_machine::{DiskSpace, Fact, SpaceLevel};
use anser_model::KeyspaceId;
use anser_model::ring::Record;
use anser_proto::Capability;
use anser_proto::keyspace_limit::{FullKeyspaces, KeyspaceLimit};
use std::sync::Arc;

/// A margin is at most this share of the disk (one in n), or else the size of the reserve.
const DISK_SHARE: u64 = 20;
/// Hysteresis: a keyspace leaves its margin only with this part (one in n) more, since free space fluctuates.
const HYSTERESIS_DIVISOR: u64 = 16;

/// One keyspace on this node.
#[derive(Clone, Copy)]
struct StoredKeyspace {
    id: KeyspaceId,
    bytes: u64,
    quota_bytes: Option<u64>,
}

/// The disk space from which margins are kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct SharedSpace {
    /// The free space beyond the reserve.
    spare_bytes: u64,
    margin_bytes_max: u64,
    /// Whether the node refuses writes. It keeps the margins that it has reached, since it still counts among
    /// the replicas without room.
    is_low: bool,
}

impl SharedSpace {
    fn of(space: Space, room: DiskSpace, reserve: u64) -> SharedSpace {
        let disk_bytes = space.used_bytes.saturating_add(space.free_bytes);
        SharedSpace {
            spare_bytes: space.free_bytes.saturating_sub(reserve),
            margin_bytes_max: (disk_bytes / DISK_SHARE).max(reserve),
            is_low: room.level != SpaceLevel::Enough,
        }
    }
}

/// Publishes the changes of this node's full keyspaces.
pub(crate) struct KeyspaceLimitMonitor {
    /// `[limits] keyspace_margin`.
    has_margin: Option<bool>,
    full: Arc<FullKeyspaces>,
}

impl KeyspaceLimitMonitor {
    pub(crate) fn new(has_margin: Option<bool>) -> KeyspaceLimitMonitor {
        KeyspaceLimitMonitor { has_margin, full: Arc::default() }
    }

    /// Whether some keyspace waits for free disk space.
    pub(super) fn is_margin_reached(&self) -> bool {
        self.full.values().any(|limit| *limit == KeyspaceLimit::Margin)
    }

    /// Follows a measurement of the disk. `room` is its assessment against `reserve`.
    pub(super) fn check(&mut self, space: Space, room: DiskSpace, reserve: u64, switchboard: &Switchboard) {
        let facts = switchboard.peers().facts();
        let may_report =
            facts.cluster_version.is_some_and(|version| version.supports(Capability::KeyspaceLimits));
        let Some(record) = facts.record.filter(|_| may_report) else { return };
        let sizes = switchboard.meter().keyspace_bytes(&record).into_iter();
        let keyspaces: Vec<StoredKeyspace> = sizes
            .map(|(keyspace, bytes)| StoredKeyspace {
                id: keyspace.id,
                bytes,
                quota_bytes: record.quota_bytes(keyspace.id),
            })
            .collect();
        let has_margin = self.has_margin.unwrap_or_else(|| record.cluster.has_margin_by_default());
        let shared = has_margin.then(|| SharedSpace::of(space, room, reserve));
        let full = match room.level {
            // No delete could end its report.
            SpaceLevel::Full => FullKeyspaces::default(),
            SpaceLevel::Low | SpaceLevel::Enough => assess(&keyspaces, shared, &self.full),
        };
        if full != *self.full {
            log_changes(&record, &self.full, &full);
            self.full = Arc::new(full);
            switchboard.meter().keyspace_sizes.set_full(Arc::clone(&self.full));
            switchboard.publish(Fact::KeyspaceLimitsReached(Arc::clone(&self.full)));
        }
    }
}

/// The keyspaces that are full. `shared` is `None` if no margin applies, and `before` is the previous result.
fn assess(
    keyspaces: &[StoredKeyspace],
    shared: Option<SharedSpace>,
    before: &FullKeyspaces,
) -> FullKeyspaces {
    let has_neighbours = keyspaces.iter().filter(|keyspace| keyspace.bytes > 0).count() > 1;
    let reached = |keyspace: &StoredKeyspace| {
        if keyspace.quota_bytes.is_some_and(|quota| keyspace.bytes >= quota) {
            return Some(KeyspaceLimit::Quota);
        }
        let shared = shared.filter(|_| has_neighbours)?;
        let mut margin_bytes = keyspace.bytes.min(shared.margin_bytes_max);
        if before.get(&keyspace.id) == Some(&KeyspaceLimit::Margin) {
            margin_bytes = margin_bytes.saturating_add(margin_bytes / HYSTERESIS_DIVISOR);
        } else if shared.is_low {
            return None;
        }
        (shared.spare_bytes < margin_bytes).then_some(KeyspaceLimit::Margin)
    };
    keyspaces.iter().filter_map(|keyspace| Some((keyspace.id, reached(keyspace)?))).collect()
}

fn log_changes(record: &Record, before: &FullKeyspaces, after: &FullKeyspaces) {
    for keyspace in record.keyspaces.iter().filter(|one| before.get(&one.id) != after.get(&one.id)) {
        let name = &keyspace.name;
        match after.get(&keyspace.id) {
            Some(limit) => tracing::warn!(
                "{}; writes that add data to this node's keys may be refused; {}",
                limit.cause(name),
                limit.remedy(name)
            ),
            None => {
                tracing::info!("keyspace {name} is no longer limited by its quota or margin on this node")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use KeyspaceLimit::{Margin, Quota};

    /// The limits of keyspaces with these sizes. The first has the quota, and was at the limit `before`.
    fn limits(
        sizes: [u64; 2],
        quota_bytes: Option<u64>,
        spare_bytes: Option<u64>,
        before: Option<KeyspaceLimit>,
    ) -> [Option<KeyspaceLimit>; 2] {
        let ids = [KeyspaceId(1), KeyspaceId(2)];
        let keyspaces = [
            StoredKeyspace { id: ids[0], bytes: sizes[0], quota_bytes },
            StoredKeyspace { id: ids[1], bytes: sizes[1], quota_bytes: None },
        ];
        let shared = spare_bytes.map(|spare_bytes| SharedSpace {
            spare_bytes,
            margin_bytes_max: 1_600,
            is_low: false,
        });
        let before = before.map(|limit| (ids[0], limit)).into_iter().collect();
        let full = assess(&keyspaces, shared, &before);
        ids.map(|id| full.get(&id).copied())
    }

    #[test]
    fn quota_applies_from_its_size_on_and_ends_as_soon_as_it_is_raised() {
        assert_eq!(limits([999, 5_000], Some(1_000), None, None), [None, None]);
        assert_eq!(limits([1_000, 5_000], Some(1_000), None, None), [Some(Quota), None]);
        assert_eq!(limits([1_000, 5_000], Some(1_001), None, Some(Quota)), [None, None]);
        assert_eq!(limits([1_000, 1], Some(1_000), Some(10), None), [Some(Quota), None]);
    }

    #[test]
    fn keyspace_with_a_neighbour_leaves_as_much_as_it_holds_up_to_the_cap() {
        for (sizes, spare_bytes, expected) in [
            ([800, 10], 800, [None, None]),
            ([800, 10], 799, [Some(Margin), None]),
            ([800, 10], 9, [Some(Margin), Some(Margin)]),
            ([800, 0], 0, [None, None]),
            ([90_000, 10], 1_600, [None, None]),
            ([90_000, 10], 1_599, [Some(Margin), None]),
        ] {
            assert_eq!(limits(sizes, None, Some(spare_bytes), None), expected, "{sizes:?} {spare_bytes}");
        }
    }

    #[test]
    fn margin_ends_with_hysteresis() {
        assert_eq!(limits([800, 10], None, Some(849), Some(Margin)), [Some(Margin), None]);
        assert_eq!(limits([800, 10], None, Some(850), Some(Margin)), [None, None]);
    }

    #[test]
    fn margin_is_capped_by_the_disk_or_the_reserve() {
        let space = Space { used_bytes: 1_500, free_bytes: 500, read_only: false };
        for (reserve, spare_bytes, margin_bytes_max) in [(60, 440, 100), (300, 200, 300)] {
            let shared = SharedSpace::of(space, DiskSpace::default(), reserve);
            assert_eq!(shared, SharedSpace { spare_bytes, margin_bytes_max, is_low: false });
        }
    }

    /// I-634: a node whose disk is full leaves its keys to the other replicas.
    #[test]
    fn node_below_its_reserve_keeps_its_margins_and_reaches_no_others() {
        let keyspaces = [1, 2].map(|id| StoredKeyspace { id: KeyspaceId(id), bytes: 800, quota_bytes: None });
        let shared = SharedSpace { spare_bytes: 0, margin_bytes_max: 1_600, is_low: true };
        let before = FullKeyspaces::from([(KeyspaceId(1), Margin)]);
        assert_eq!(assess(&keyspaces, Some(shared), &before), before);
    }
}
