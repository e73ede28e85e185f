//! Spawns the node's actors, choosing the machine, thread and mailbox limits of each.

use super::sinks;
use crate::config::NodeConfig;
use crate::duration::OrOff;
use crate::runtime::actors::budget::{MemoryBudget, page_cache_bytes, read_bytes_max};
use crate::runtime::actors::coordinators::Coordinators;
use crate::runtime::actors::registry::ActorRegistry;
use crate::runtime::actors::threads::Arbiters;
use crate::runtime::network::advertised::Advertised;
use crate::runtime::switchboard::Switchboard;
use anser_compactor::Compactor;
use anser_coordinator::{Coordinator, CoordinatorPool};
use anser_hints::HintStore;
use anser_host::runtime::Arbiter;
use anser_host::{EffectSink, Factory, HostConfig, spawn, spawn_sibling};
use anser_membership::{Membership, Probing, RemoveAfter};
use anser_model::ring::NodeName;
use anser_model::{InstanceId, Member};
use anser_proto::{Role, Version};
use anser_replica::{EngineLimits, Replica, ReplicaConfig, ShardLimits};
use anser_syncer::{GcSchedule, Syncer, SyncerConfig};
use std::num::NonZeroU64;
use std::sync::Arc;
use std::time::Duration;

/// The compactor receives no requests.
const COMPACTOR_REQUESTS_MAX: usize = 16;

/// Each peer has one request in flight, which is answered immediately.
const SYNCER_REQUESTS_MAX: usize = 1024;

/// The hint store receives no requests.
const HINTS_REQUESTS_MAX: usize = 16;

/// The names in the node's certificate.
#[derive(Clone)]
pub(crate) struct Names {
    pub(crate) cluster: String,
    pub(crate) node: NodeName,
}

/// Starts every actor.
pub(crate) fn start(
    config: &NodeConfig,
    names: &Names,
    member: Member,
    cluster_version: Version,
    own: &Arc<Advertised>,
    arbiters: &Arbiters,
    switchboard: &Arc<Switchboard>,
) -> ActorRegistry {
    let shards = u32::try_from(arbiters.shards().len()).unwrap_or(u32::MAX);
    let budget = MemoryBudget::of(config.memory_bytes, shards);
    let sink: Arc<dyn EffectSink> = sinks::of(config, switchboard);
    let host = |arbiter: &Arbiter, role, slot, requests_max, factory: Factory| {
        let usual = HostConfig::new(role, slot);
        let request_bytes_max = if role == Role::Replica { budget.shard_requests } else { budget.requests };
        let config =
            HostConfig { first_generation: random_u64() as u32, requests_max, request_bytes_max, ..usual };
        spawn(&arbiter.handle(), config, factory, sink.clone())
    };
    let control = &arbiters.control;
    let membership = membership(config, names, member, own, shards, cluster_version);
    let scrub_within_ms = config.scrub_within.map(millis);
    let compactor: Factory = Arc::new(move |_| Box::new(Compactor::new(scrub_within_ms)));
    let gc_schedule = Some(GcSchedule::for_retry_window(millis(config.timers.retry_window)));
    let syncer: Factory = Arc::new(move |generation| {
        Box::new(Syncer::new(SyncerConfig { me: member.node, shards, gc_schedule }, generation))
    });
    let hints: Factory =
        Arc::new(move |generation| Box::new(HintStore::new(member.node, shards, generation)));
    // Every operation of the local and remote coordinators may queue at a replica.
    let replica_requests_max = config.max_inflight.saturating_mul(4);
    let replicas = arbiters.shards().iter().zip(0..).map(|(arbiter, shard)| {
        host(
            arbiter,
            Role::Replica,
            shard,
            replica_requests_max,
            replica(config, member, shard, shards, budget),
        )
    });
    let pool = config.request_threads.with_shard_affinity(arbiters.shards_share_threads());
    let first = host(
        arbiters.first_request(),
        Role::Coordinator,
        0,
        config.max_inflight,
        coordinator(config, member, pool, 0),
    );
    let others = arbiters.requests().iter().zip(0..).skip(1).map(|(arbiter, number)| {
        spawn_sibling(&arbiter.handle(), &first, number, coordinator(config, member, pool, number))
    });
    let others = others.collect();
    ActorRegistry {
        membership: host(control, Role::Membership, 0, 1024, membership),
        coordinators: Coordinators::new(pool, first, others),
        compactor: host(control, Role::Compactor, 0, COMPACTOR_REQUESTS_MAX, compactor),
        syncer: host(control, Role::Syncer, 0, SYNCER_REQUESTS_MAX, syncer),
        hints: host(control, Role::Hints, 0, HINTS_REQUESTS_MAX, hints),
        replicas: replicas.collect(),
    }
}

fn membership(
    config: &NodeConfig,
    names: &Names,
    member: Member,
    own: &Arc<Advertised>,
    shards: u32,
    cluster_version: Version,
) -> Factory {
    let config = config.clone();
    let names = names.clone();
    let own = own.clone();
    let quarantined = crate::disk::quarantined_directories(&config.data_dir);
    Arc::new(move |generation| {
        Box::new(Membership::new(anser_membership::MemberConfig {
            member,
            shards,
            name: names.node.clone(),
            dc: config.dc.clone(),
            zone: config.zone.clone(),
            weight: config.weight,
            address: own.now(),
            cluster_name: names.cluster.clone(),
            probing: Probing::default(),
            replace_after_ms: config.replace_after.map(millis),
            remove_after: match config.remove_after {
                None => RemoveAfter::ClusterDefault,
                Some(OrOff(None)) => RemoveAfter::Off,
                Some(OrOff(Some(after))) => RemoveAfter::Ms(millis(after)),
            },
            generation,
            random_seed: random_u64(),
            protocol: Version::NEWEST,
            cluster_version,
            quarantined: quarantined.iter().map(|path| path.display().to_string()).collect(),
        }))
    })
}

fn coordinator(config: &NodeConfig, member: Member, pool: CoordinatorPool, number: u32) -> Factory {
    let dc = config.dc.clone();
    let value_bytes_max = config.max_value_bytes;
    let inflight_max = config.max_inflight;
    let page_cache_bytes = page_cache_bytes(config.memory_bytes);
    let memory_bytes = config.memory_bytes;
    let slow_request_us = config.slow_request.map(|slow| millis(slow).saturating_mul(1000));
    Arc::new(move |generation| {
        let generation = pool.generation(number, generation);
        let usual = anser_coordinator::Config::new(member.node, dc.clone(), generation, random_u64());
        let coordinators = pool.size() as usize;
        Box::new(Coordinator::new(anser_coordinator::Config {
            value_bytes_max,
            inflight_max,
            page_cache_bytes,
            read_bytes_max: read_bytes_max(memory_bytes, coordinators),
            pool,
            slow_request_us,
            ..usual
        }))
    })
}

fn replica(config: &NodeConfig, member: Member, shard: u32, shards: u32, budget: MemoryBudget) -> Factory {
    let engine = EngineLimits {
        memtable_bytes: budget.memtable,
        cache_bytes: budget.cache,
        ..EngineLimits::default()
    };
    let per_shard = |rate: Option<u64>| NonZeroU64::new(rate? / u64::from(shards));
    let defaults = ShardLimits::default();
    let mut paging = defaults.paging;
    if let (Some(extensions), Some(bytes)) = (&mut paging.extensions, config.timers.unsized_bytes) {
        extensions.unsized_bytes = bytes.get();
    }
    let limits = ShardLimits {
        paging,
        pending_bytes_max: budget.shard_requests,
        value_bytes_max: config.max_value_bytes,
        retry_window_ms: millis(config.timers.retry_window),
        wan_bytes_per_second: per_shard(config.wan_bytes_per_second),
        rebalance_bytes_per_second: per_shard(config.rebalance_bytes_per_second)
            .unwrap_or(defaults.rebalance_bytes_per_second),
        engine,
        ..defaults
    };
    Arc::new(move |generation| {
        // A new instance ID for every start and restart ensures that no dot is minted twice.
        let instance_id = InstanceId(random_u64());
        let token_key = random_key();
        let config = ReplicaConfig { member, shard, shards, generation, instance_id, token_key, limits };
        Box::new(Replica::new(config))
    })
}

/// A secret key from the OS.
fn random_key() -> [u8; 32] {
    let mut key = [0; 32];
    getrandom::fill(&mut key).unwrap_or_else(|error| panic!("cannot get random bytes from the OS: {error}"));
    key
}

/// A random number from the OS. Instance IDs must not repeat, even for two starts at the same instant.
pub(crate) fn random_u64() -> u64 {
    getrandom::u64().unwrap_or_else(|error| panic!("cannot get random bytes from the OS: {error}"))
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
