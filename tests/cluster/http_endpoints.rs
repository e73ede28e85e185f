//! The HTTP endpoints: health checks, and the metric names and labels that dashboards rely on.

use crate::console;
use anser_testkit::{
    SOON, Sample, TestCluster, TestNode, descriptors, http, http_get, program, resident_bytes, run, threads,
    wait_for,
};
use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;
use std::time::UNIX_EPOCH;

/// A metric's labels with their fixed values. Every combination is exported from startup.
type Labels = &'static [(&'static str, &'static [&'static str])];

const ACTORS: &[&str] = &["membership", "coordinator", "replica", "compactor", "syncer", "hints"];
const OPS: &[&str] = &["put", "get", "delete", "scan"];
const MESSAGES: &[&str] = &[
    "gossip",
    "replicate",
    "replicated",
    "forward_put",
    "forward_put_reply",
    "client",
    "client_reply",
    "admin",
    "admin_reply",
    "refused",
    "feedback",
    "fact",
    "timeout",
];
const REASONS: &[&str] = &[
    "other authority",
    "no certificate",
    "expired certificate",
    "bad certificate",
    "other cluster",
    "not a node",
    "other node than expected",
    "oneself",
    "duplicate node",
    "other protocol",
    "bad hello",
    "too many sessions",
    "revoked certificate",
    "handshake failed",
];
const COUNTERS: &[(&str, Labels)] = &[
    ("anser_user_bytes_total", &[]),
    ("anser_log_bytes_total", &[]),
    ("anser_flush_bytes_total", &[]),
    ("anser_flushes_total", &[]),
    ("anser_volume_rewrite_bytes_total", &[]),
    ("anser_parity_restores_total", &[]),
    ("anser_damaged_volumes_total", &[]),
    ("anser_scrub_bytes_total", &[]),
    ("anser_compactions_total", &[]),
    ("anser_actor_messages_total", &[("actor", ACTORS), ("message", MESSAGES)]),
    ("anser_actor_restarts_total", &[("actor", ACTORS), ("cause", &["panic", "build", "effects"])]),
    (
        "anser_requests_total",
        &[
            ("op", OPS),
            ("keyspace", &["default", "unknown"]),
            ("outcome", &["ok", "invalid", "refused", "unknown"]),
        ],
    ),
    ("anser_request_bytes_total", &[("keyspace", &["default"]), ("direction", &["received", "sent"])]),
    ("anser_quorum_shortfalls_total", &[("op", OPS)]),
    ("anser_extra_requests_total", &[("reason", &["hedge", "pace"])]),
    ("anser_read_repairs_total", &[]),
    ("anser_linearizable_reads_total", &[("path", &["fast", "slow"])]),
    ("anser_linearizable_prepares_total", &[]),
    ("anser_linearizable_ballots_rejected_total", &[]),
    ("anser_linearizable_conditions_failed_total", &[]),
    ("anser_linearizable_forwards_total", &[]),
    ("anser_linearizable_failovers_total", &[]),
    ("anser_transaction_commits_total", &[]),
    ("anser_transaction_conflicts_total", &[]),
    ("anser_transaction_waits_total", &[]),
    ("anser_transaction_resolutions_total", &[("reason", &["lease", "priority"])]),
    ("anser_transaction_cleanups_deferred_total", &[]),
    ("anser_update_blind_sets_total", &[]),
    ("anser_update_forwards_total", &[]),
    ("anser_update_probes_total", &[]),
    ("anser_update_failovers_total", &[]),
    ("anser_update_fallbacks_total", &[]),
    ("anser_update_purges_total", &[]),
    ("anser_pubsub_published_total", &[]),
    ("anser_pubsub_dropped_total", &[]),
    ("anser_pubsub_gaps_total", &[]),
    ("anser_collection_warnings_total", &[]),
    ("anser_sync_rounds_total", &[]),
    ("anser_sync_keys_repaired_total", &[]),
    ("anser_sync_bytes_total", &[]),
    ("anser_hints_delivered_total", &[]),
    ("anser_bloom_total", &[("result", &["maybe", "ruled_out"])]),
    ("anser_cache_total", &[("result", &["miss", "hit"])]),
    ("anser_compaction_bytes_total", &[]),
    (
        "anser_wire_bytes_total",
        &[
            ("direction", &["received", "sent"]),
            ("class", &["datagram", "control", "data", "bulk", "session"]),
        ],
    ),
    ("anser_access_denied_total", &[("reason", &["wrong_kind", "revoked", "no_grant", "not_member"])]),
    ("anser_wire_rejected_total", &[("reason", REASONS)]),
];
const GAUGES: &[(&str, Labels)] = &[
    ("anser_sync_oldest_seconds", &[]),
    ("anser_replication_lag_seconds", &[("peer", &["n2", "n3"])]),
    ("anser_hints_pending", &[("target", &["n2", "n3"])]),
    ("anser_actor_mailbox_depth", &[("actor", ACTORS)]),
    ("anser_actors", &[("actor", ACTORS)]),
    ("anser_actor_up", &[("actor", ACTORS)]),
    ("anser_vacated_members", &[("dc", &["dc1"]), ("state", &["alive", "suspect", "dead"])]),
    ("anser_members", &[("dc", &["dc1"]), ("state", &["alive", "suspect", "dead"])]),
    ("anser_ring_step", &[]),
    ("anser_partitions", &[("state", &["serving", "joining", "starting"])]),
    ("anser_memtable_bytes", &[("shard", &["0"])]),
    ("anser_tree_bytes", &[("shard", &["0"])]),
    ("anser_tombstones", &[("shard", &["0"])]),
    ("anser_oldest_tombstone_timestamp_seconds", &[("shard", &["0"])]),
    ("anser_index_bytes", &[("shard", &["0"])]),
    ("anser_sstables", &[("shard", &["0"])]),
    ("anser_table_bytes", &[("shard", &["0"])]),
    ("anser_keyspace_bytes", &[("keyspace", &["default"])]),
    ("anser_keyspace_full", &[("keyspace", &["default"]), ("limit", &["quota", "margin"])]),
    ("anser_stubs", &[("shard", &["0"])]),
    ("anser_expired_bytes", &[("shard", &["0"])]),
    ("anser_tombstone_gc_paused_seconds", &[("cause", &["member_down", "refused", "slow_link", "no_reply"])]),
    ("anser_disk_bytes", &[]),
    ("anser_disk_vacant_bytes", &[]),
    ("anser_snapshot_pins", &[]),
    ("anser_snapshot_pinned_bytes", &[]),
    ("anser_volumes", &[]),
    ("anser_volume_garbage_bytes", &[]),
    ("anser_migration_remaining_bytes", &[]),
    ("anser_disk_reserve_bytes", &[]),
    ("anser_memory_target_bytes", &[]),
    ("anser_disk_size_bytes", &[]),
    ("anser_disk_free_bytes", &[]),
    ("anser_wire_rtt_seconds", &[("peer", &["n2", "n3"])]),
    ("anser_certificate_expiry_seconds", &[]),
    ("anser_ca_expiry_seconds", &[]),
];
const HISTOGRAMS: &[(&str, Labels)] = &[
    ("anser_actor_handle_seconds", &[("actor", ACTORS)]),
    ("anser_actor_drain_seconds", &[("actor", ACTORS)]),
    ("anser_request_seconds", &[("op", OPS)]),
    ("anser_put_stage_seconds", &[("stage", crate::slow_requests::STAGES)]),
    ("anser_siblings", &[]),
    ("anser_commit_seconds", &[]),
    ("anser_commit_batch", &[]),
    ("anser_linearizable_batch", &[]),
    ("anser_update_batch", &[]),
];
/// More series than this would mean a label that grows without bound.
const SERIES_MAX: usize = 910;

#[test]
fn endpoints_export_the_metrics_that_dashboards_use() {
    let cluster = TestCluster::start();
    let node = &cluster.nodes[0];
    for page in ["/live", "/ready"] {
        let (status, text) = http_get(node.http, page).unwrap();
        assert_eq!(status, 200, "{page}: {text}");
    }
    assert_eq!(http_get(node.http, "/nowhere").unwrap().0, 404);
    assert_eq!(http(node.http, "DELETE", "/metrics").unwrap().0, 405);
    cluster.wait_healthy();
    let page = http_get(node.http, "/metrics").unwrap().1;
    check_page(&page);
    check_sets(&node.samples());
    check_values(&cluster);
    if cfg!(target_os = "linux") {
        check_process(node);
    }
    api(&cluster);
    console::check_files(node);
    console::check_healthy(&cluster);
    promtool(&http_get(node.http, "/metrics").unwrap().1);
}

/// Checks that each family has one HELP and one TYPE line before its samples, and that no series repeats.
fn check_page(page: &str) {
    let mut helped = BTreeSet::new();
    let mut typed: BTreeMap<&str, &str> = BTreeMap::new();
    let mut series = BTreeSet::new();
    for line in page.lines().filter(|line| !line.is_empty()) {
        if let Some(rest) = line.strip_prefix("# HELP ") {
            let (name, help) = rest.split_once(' ').unwrap_or_else(|| panic!("no help: {line}"));
            assert!(helped.insert(name) && !help.is_empty(), "{line}");
        } else if let Some(rest) = line.strip_prefix("# TYPE ") {
            let (name, kind) = rest.split_once(' ').unwrap();
            assert!(typed.insert(name, kind).is_none(), "{line}");
            assert!(helped.contains(name), "{name} has no help");
        } else {
            let (head, _) = line.rsplit_once(' ').unwrap();
            assert!(series.insert(head), "twice: {head}");
            let name = head.split('{').next().unwrap();
            let family =
                ["_bucket", "_sum", "_count"].iter().find_map(|end| name.strip_suffix(end)).unwrap_or(name);
            let kind = typed.get(family).or(typed.get(name)).unwrap_or_else(|| panic!("{name} has no type"));
            assert!(name.starts_with("anser_") || name.starts_with("process_"), "{name}");
            assert_eq!(*kind == "counter", name.ends_with("_total"), "{name} is a {kind}");
        }
    }
    for (names, kind) in [(COUNTERS, "counter"), (GAUGES, "gauge"), (HISTOGRAMS, "histogram")] {
        for (name, _) in names {
            assert_eq!(typed.get(name), Some(&kind), "{name}");
        }
    }
    assert!(series.len() < SERIES_MAX, "{} series", series.len());
}

/// Every combination of the labels' values.
fn combinations(labels: Labels) -> Vec<Vec<(&'static str, &'static str)>> {
    labels.iter().fold(vec![Vec::new()], |so_far, (label, values)| {
        let with = |row: &Vec<_>| {
            values.iter().map(|value| [row.clone(), vec![(*label, *value)]].concat()).collect()
        };
        so_far.iter().flat_map(|row| -> Vec<Vec<_>> { with(row) }).collect()
    })
}

fn check_sets(samples: &[Sample]) {
    let families = COUNTERS.iter().chain(GAUGES).map(|(name, labels)| (name.to_string(), labels));
    let counts = HISTOGRAMS.iter().map(|(name, labels)| (format!("{name}_count"), labels));
    for (name, labels) in families.chain(counts) {
        let own: Vec<&Sample> = samples.iter().filter(|sample| sample.name == name).collect();
        for wanted in combinations(labels) {
            let found = own.iter().any(|sample| wanted.iter().all(|(label, value)| sample.is(label, value)));
            assert!(found, "{name} has no {wanted:?}: {own:?}");
        }
        for sample in own {
            let known: BTreeSet<&str> = labels.iter().map(|(label, _)| *label).collect();
            let has: BTreeSet<&str> = sample.labels.keys().map(String::as_str).collect();
            assert_eq!(known, has, "{sample:?}");
        }
    }
    for (name, _) in HISTOGRAMS {
        let buckets = samples.iter().filter(|sample| sample.name == format!("{name}_bucket"));
        assert!(buckets.clone().any(|sample| sample.is("le", "+Inf")), "{name} has its last bucket");
        assert!(buckets.count() > 5, "{name} has buckets");
    }
}

/// Checks that the metrics reflect activity, and that no label contains client input.
fn check_values(cluster: &TestCluster) {
    let puts = [("op", "put"), ("keyspace", "default"), ("outcome", "ok")];
    let before = cluster.metric("anser_requests_total", &puts);
    let invalid = cluster.metric("anser_requests_total", &[("outcome", "invalid")]);
    for i in 0..5 {
        cluster.anser(&["put", &format!("secret-key-{i}"), "v"]).exits(0);
    }
    cluster.anser(&["get", "nowhere/secret-key"]).exits(2);
    // A client may retry after a timeout, so the count can be higher.
    assert!(cluster.metric("anser_requests_total", &puts) >= before + 5.0);
    let received = [("keyspace", "default"), ("direction", "received")];
    assert!(cluster.metric("anser_request_bytes_total", &received) >= 5.0 * "secret-key-0".len() as f64);
    assert!(cluster.metric("anser_requests_total", &[("outcome", "invalid")]) > invalid);
    assert!(
        cluster.metric("anser_commit_seconds_count", &[]) > 0.0
            && cluster.metric("anser_disk_bytes", &[]) > 0.0
    );
    for node in &cluster.nodes {
        assert_eq!(node.metric("anser_members", &[("state", "alive")]), 3.0);
        for member in node.page("/api/v1/cluster")["members"].as_array().unwrap() {
            let name = member["node"].as_str().unwrap();
            let address = member["address"].as_str().unwrap();
            let is_self = if name == node.name { "true" } else { "false" };
            let labels = [("member", name), ("address", address), ("is_self", is_self)];
            assert_eq!(node.metric("anser_member_info", &labels), 1.0, "{labels:?}");
        }
        assert!(node.metric("anser_disk_size_bytes", &[]) > node.metric("anser_disk_free_bytes", &[]));
        assert_eq!(node.metric("anser_ring_step", &[]), 1.0);
        assert_eq!(node.metric("anser_partitions", &[("state", "serving")]), 256.0);
        let up = |actor| node.metric("anser_actor_up", &[("actor", actor)]);
        assert!(up("membership") == 1.0 && up("coordinator") >= 1.0 && up("replica") >= 1.0);
        let page = http_get(node.http, "/metrics").unwrap().1;
        assert!(
            !page.contains("secret") && !page.contains("nowhere"),
            "a label contains a key or an unknown keyspace name"
        );
    }
}

/// Compares the metrics of the process and the build with what the system and the command line report.
fn check_process(node: &TestNode) {
    let metric = |name: &str| node.metric(&format!("process_{name}"), &[]);
    let is_near = |name: &str, seen: f64| (seen / 2.0..seen * 2.0).contains(&metric(name));
    assert!(is_near("resident_memory_bytes", resident_bytes(node.pid()) as f64));
    assert!(is_near("threads", threads(node.pid()) as f64));
    assert!(is_near("open_fds", descriptors(node.pid()) as f64));
    assert!(metric("open_fds") < metric("max_fds"));
    assert!(metric("resident_memory_bytes") < metric("virtual_memory_bytes"));
    assert!(metric("virtual_memory_bytes") < metric("virtual_memory_max_bytes"));
    let age = UNIX_EPOCH.elapsed().unwrap().as_secs_f64() - metric("start_time_seconds");
    assert!((0.0..600.0).contains(&age), "the node is {age} s old");
    let cpu_seconds = metric("cpu_seconds_total");
    wait_for("the CPU time grows", SOON, || metric("cpu_seconds_total") > cpu_seconds);

    let build = node.samples().into_iter().find(|sample| sample.name == "anser_build_info").unwrap();
    let [version, commit, protocol, format] =
        ["version", "commit", "protocol", "data_format"].map(|label| &build.labels[label]);
    assert_eq!(
        run(program().arg("--version"), b"").exits(0).text(),
        format!("anser {version}\ncommit {commit}\nprotocol {protocol}\ndata format {format}\n")
    );
    assert_eq!(build.value, 1.0);
}

fn api(cluster: &TestCluster) {
    let node = &cluster.nodes[0];
    let page = node.page("/api/v1/cluster");
    assert_eq!(
        (&page["cluster"], &page["step"], &page["partitions"]),
        (&"dev".into(), &1.into(), &256.into()),
        "{page}"
    );
    assert_eq!(page["members"].as_array().unwrap().len(), 3, "{page}");
    let actors = node.page("/api/v1/actors");
    for actor in actors.as_array().unwrap() {
        assert!(ACTORS.contains(&actor["actor"].as_str().unwrap()), "{actor}");
        assert_eq!((&actor["state"], &actor["restarts"]), (&"up".into(), &0.into()), "{actor}");
    }
    assert!(actors.as_array().unwrap().len() >= ACTORS.len(), "{actors}");
}

/// Lints the metrics with `promtool`, if it is installed.
fn promtool(page: &str) {
    let mut command = Command::new("promtool");
    command.args(["check", "metrics"]);
    if Command::new("promtool").arg("--version").output().is_err() {
        println!("skipped: promtool is not installed (Debian package prometheus)");
        return;
    }
    let output = run(command, page.as_bytes()).exits(0);
    assert_eq!((output.text().as_str(), output.err.as_str()), ("", ""), "promtool reported problems");
}
