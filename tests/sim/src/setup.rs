//! The initial configuration of a simulated cluster: members, first ring record, keyspaces and actor limits.

use crate::node::ActorLimits;
use crate::profile::Profile;
use crate::rng::SimRng;
use anser_membership::Probing;
use anser_model::ring::{
    Blind, ClusterSpec, Compression, DcName, Durability, Keyspace, MemberState, NodeName, QuorumKind, Record,
    RosterEntry, Weight, ZoneName,
};
use anser_model::types::pages::{PageExtensions, PageSizes};
use anser_model::{ClusterId, DirectoryId, KeyspaceId, KeyspaceName, Member, NodeId};
use anser_replica::{EngineLimits, ShardLimits};
use anser_syncer::GcSchedule;
use std::sync::Arc;

/// The retry window in profiles with tombstone GC.
pub(crate) const RETRY_WINDOW_MS: u64 = 1_000;
/// In an unattended profile, how long a member is dead before it is replaced, and then before it is removed.
const REPLACE_AFTER_MS: u64 = 1_000;
pub(crate) const REMOVE_AFTER_MS: u64 = 1_500;
/// In an unattended profile, how long a new machine must be reachable before it joins.
const JOIN_PROBATION_MS: u64 = 800;
/// The period within which a node rewrites all its SSTables.
const SCRUB_WITHIN_MS: u64 = 20_000;

/// Generates `per_dc` members in each of `dcs` data centres, sorted by ID.
pub fn roster(rng: &mut SimRng, dcs: usize, per_dc: usize) -> Vec<RosterEntry> {
    let mut roster: Vec<RosterEntry> = (0..dcs * per_dc).map(|number| entry(rng, number, dcs)).collect();
    roster.sort_by_key(|entry| entry.member);
    roster
}

/// Generates the spare nodes that may join later, numbered from `first`. An unattended profile has the
/// maximum in each data centre, and the others have a random number in the first.
pub(crate) fn spares(seed: u64, first: usize, profile: &Profile) -> Vec<RosterEntry> {
    let drawn = SimRng::new(seed, "spares").below(profile.spares + 1);
    let dcs = if profile.is_unattended { profile.dcs } else { 1 };
    // A scenario, which has no random faults, names its spare nodes.
    let per_dc = if profile.is_unattended || profile.faults.is_empty() { profile.spares } else { drawn };
    let mut rng = SimRng::new(seed, "spare nodes");
    let numbers = (first..).take(dcs * usize::try_from(per_dc).unwrap_or(0));
    numbers.map(|number| entry(&mut rng, number, dcs)).collect()
}

/// The index of a generated data centre, counted from 0.
pub(crate) fn dc_index(dc: &DcName) -> usize {
    dc.as_str().trim_start_matches("dc").parse::<usize>().expect("a generated name") - 1
}

fn entry(rng: &mut SimRng, number: usize, dcs: usize) -> RosterEntry {
    let mut node = [0; 16];
    node[..8].copy_from_slice(&rng.u64().to_be_bytes());
    node[15] = u8::try_from(number).expect("few nodes");
    RosterEntry {
        member: Member { node: NodeId(node), folder: DirectoryId(rng.u128().to_le_bytes()) },
        name: NodeName::new(format!("n{number}")).expect("a valid name"),
        dc: DcName::new(format!("dc{}", 1 + number % dcs)).expect("a valid name"),
        zone: ZoneName::new(format!("z{}", number / dcs % 3)).expect("a valid name"),
        weight: Weight::default(),
        state: MemberState::Serving,
    }
}

/// Creates the first ring record, with four keyspaces: `default` (sloppy quorum), `strict`, `forks` (blind
/// writes become siblings) and `quick` (acknowledged from memory).
pub fn genesis(rng: &mut SimRng, roster: &[RosterEntry], partitions: u16) -> Arc<Record> {
    let mut mac_key = [0; 32];
    mac_key[..16].copy_from_slice(&rng.u128().to_le_bytes());
    let founding = ClusterSpec {
        cluster: ClusterId(rng.u128().to_le_bytes()).with_removal_by_default(),
        cluster_name: "sim".to_owned(),
        roster: roster.to_vec(),
        partitions,
        seed: rng.u64(),
        mac_key,
    };
    let mut record = Record::genesis(founding).expect("a valid initial record");
    let named = |name: &str| KeyspaceName::new(name).expect("a valid name");
    let strict = Keyspace {
        id: KeyspaceId(2),
        name: named("strict"),
        quorum: QuorumKind::Strict,
        ..Keyspace::first()
    };
    let forks =
        Keyspace { id: KeyspaceId(3), name: named("forks"), blind: Blind::Sibling, ..Keyspace::first() };
    let quick = Keyspace {
        id: KeyspaceId(4),
        name: named("quick"),
        durability: Durability::Interval,
        ..Keyspace::first()
    };
    record.keyspaces.extend([strict, forks, quick]);
    record.last_keyspace = KeyspaceId(4);
    record.check().expect("a record of four keyspaces");
    Arc::new(record)
}

/// The limits of a real node, without tombstone GC.
fn real_bounds() -> ActorLimits {
    ActorLimits {
        replica: ShardLimits::default(),
        replace_after_ms: None,
        remove_after_ms: None,
        probing: Probing::default(),
        scrub_within_ms: SCRUB_WITHIN_MS,
        page_cache_bytes: 0,
        sweep_delay_ms: 0,
        gc_schedule: None,
        inflight: 4096,
        requests: 16 * 1024,
    }
}

/// Draws the actors' limits: usually generous, sometimes so tight that requests are refused.
pub(crate) fn bounds(rng: &mut SimRng, profile: &Profile) -> ActorLimits {
    if profile.has_slowdowns() {
        return real_bounds();
    }
    let has_gc = profile.has_gc;
    let narrow = rng.chance(300_000);
    let usual = ShardLimits::default();
    // The profiles of feeds write little, but their purge markers must pass through compactions.
    let memtable_step_bytes = if profile.has_feeds { 100 } else { 700 };
    ActorLimits {
        replica: ShardLimits {
            // The smallest pages hold one key each.
            page_bytes: usize::try_from(rng.between(1, 4)).unwrap_or(1).pow(6),
            pending_max: if narrow { 8 } else { 4096 },
            engine: EngineLimits {
                memtable_bytes: 700
                    + usize::try_from(rng.between(1, 30) - 1).unwrap_or(15) * memtable_step_bytes,
                frozen_max: 2,
                cache_bytes: 16 << 10,
            },
            // Any value counts as large, but a flush of few values keeps them inline.
            separation: anser_machine::Separation { inline_bytes_max: 0, table_bytes_min: 300 },
            retry_window_ms: if has_gc { RETRY_WINDOW_MS } else { usual.retry_window_ms },
            // Few runs restart often enough for the usual limit.
            stale_authors_max: if has_gc && !narrow { 1 } else { usual.stale_authors_max },
            wan_bytes_per_second: if narrow { std::num::NonZeroU64::new(20_000) } else { None },
            ..usual
        },
        replace_after_ms: None,
        remove_after_ms: None,
        probing: Probing::default(),
        scrub_within_ms: SCRUB_WITHIN_MS,
        page_cache_bytes: 0,
        sweep_delay_ms: 0,
        gc_schedule: has_gc.then_some(GcSchedule { every_ms: 300, after_ms: RETRY_WINDOW_MS + 200 }),
        inflight: if narrow { 3 } else { 4096 },
        requests: if narrow { 8 } else { 16 * 1024 },
    }
}

/// Draws thresholds at which a few dozen elements need several levels of pages. Without a cache or a delay,
/// readers often meet deleted pages.
pub(crate) fn shrink_pages(bounds: &mut ActorLimits, profile: &Profile, rng: &mut SimRng) {
    // A stream has larger elements, and each command changes several.
    bounds.replica.paging = if profile.has_streams {
        PageSizes {
            unpaged_bytes: 600,
            edits_bytes: 400 + rng.index(500),
            backlog_bytes: 900,
            page_bytes: 250 + rng.index(500),
            extensions: Some(PageExtensions { removal_bytes: 150, unsized_bytes: 1_000 }),
        }
    } else {
        PageSizes {
            unpaged_bytes: 80,
            edits_bytes: 60 + rng.index(120),
            backlog_bytes: 180,
            page_bytes: 100 + rng.index(200),
            extensions: Some(PageExtensions { removal_bytes: 50, unsized_bytes: 400 }),
        }
    };
    bounds.page_cache_bytes = [0, 4 << 10, 1 << 20][rng.index(3)];
    bounds.sweep_delay_ms = [0, 50, 1_000][rng.index(3)];
}

/// Draws the settings of an unattended run, in which damage is found and dead members are replaced quickly.
pub(crate) fn prepare_attrition(bounds: &mut ActorLimits, record: &mut Arc<Record>, rng: &mut SimRng) {
    bounds.replace_after_ms = Some(REPLACE_AFTER_MS);
    bounds.probing.join_probation_ms = JOIN_PROBATION_MS;
    bounds.remove_after_ms = rng.chance(600_000).then_some(REMOVE_AFTER_MS);
    bounds.gc_schedule = bounds.gc_schedule.map(|schedule| GcSchedule { every_ms: 900, ..schedule });
    bounds.scrub_within_ms = rng.between(2_000, 6_000);
    bounds.replica.engine.memtable_bytes = 500 * (1 + rng.index(6));
    bounds.replica.engine.cache_bytes = [0, 2 << 10, 16 << 10][rng.index(3)];
    bounds.replica.separation.inline_bytes_max = [0, 60, 1 << 20][rng.index(3)];
    // A block ends where the compression changes, so that even small SSTables have many.
    for keyspace in Arc::make_mut(record).keyspaces.iter_mut().filter(|_| rng.chance(500_000)) {
        keyspace.compression = Compression::Off;
    }
}

/// Draws the retention of a change feed: one that a consumer's stall can exceed, or longer than the run.
pub(crate) fn feed_retention_ms(rng: &mut SimRng) -> u64 {
    if rng.chance(300_000) { rng.between(1_500, 5_000) } else { 3_600_000 }
}
