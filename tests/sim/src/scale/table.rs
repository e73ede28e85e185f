//! The rows of the scale table, and the targets.

use super::failures::false_death_bound;
use super::statistics::percentile;
use super::{Measurements, wire};

pub const DETECTION_S_MAX: f64 = 5.0;
const FALSE_DEATHS_MAX: f64 = 0.01;
pub const GOSSIP_BYTES_PER_S_MAX: f64 = 10_000.0;
pub const MOVEMENT_MAX: f64 = 1.05;

/// A label, and the cell for one cluster size.
type ScaleRow = (&'static str, fn(&Measurements) -> String);

const ROWS: &[ScaleRow] = &[
    ("partitions", |m| m.partitions.to_string()),
    ("crash until the first member counts it dead, p99", |m| seconds(m.detection.first_p99_s())),
    ("crash until every member does, median", |m| seconds(percentile(&m.detection.last_s, 50))),
    ("**crash until every member does, p99 (target: under 5 s)**", |m| seconds(m.detection.last_p99_s())),
    ("the same, slowest of all crashes", |m| {
        format!("{} of {}", seconds(percentile(&m.detection.last_s, 100)), m.detection.last_s.len())
    }),
    ("a zone crashes, until every member counts all of it dead", |m| seconds(m.zone_detection_s)),
    ("false suspicions; false deaths, at 10 % loss", |m| {
        format!(
            "{}; {} in {:.1} node-days",
            m.lossy.false_suspicions, m.lossy.false_deaths, m.lossy.node_days
        )
    }),
    ("false deaths after provoked suspicions", |m| {
        format!("{} of {}", m.provoked.deaths, m.provoked.suspicions)
    }),
    ("**false deaths per node and day, 95 % bound (target: 0.01)**", |m| {
        format!("{:.4}", false_death_bound(m.suspicion_bound, &m.lossy, &m.provoked))
    }),
    ("gossip per node: messages", |m| rate(m.idle.bytes_per_s)),
    ("gossip per node: keep-alives", |m| rate(wire::keep_alive_bytes_per_s(m.members))),
    ("**gossip per node: total (target: under 10 kB/s)**", |m| rate(idle_bytes_per_s(m))),
    ("**the same at 10 % loss**", |m| rate(lossy_bytes_per_s(m))),
    ("gossip per node in a new cluster's first 20 s", |m| bytes(m.start_bytes as f64)),
    ("CPU per node, idle", |m| m.idle.cpu_us_per_s.map_or("unknown".into(), |us| format!("{us:.0} µs/s"))),
    ("idle anti-entropy per node", |m| {
        format!("{} to {:.0} peers", rate(m.sync.anti_entropy.bytes), m.sync.partners)
    }),
    ("tombstone GC per node, while all delete", |m| rate(m.sync.gc.bytes)),
    ("**join: replicas moved / minimum, worst (target: 1.05)**", |m| {
        format!("{:.3} of {} joins", m.movement.worst_ratio, m.movement.joins)
    }),
    ("ring record; during a join", |m| pair(m.record_bytes as u64, m.join.record_bytes_max as u64)),
    ("new keyspace: sent by all nodes; by the busiest", |m| {
        pair(m.keyspace.cluster_bytes, m.keyspace.busiest_bytes)
    }),
    ("new keyspace: until every member has it", |m| seconds(m.keyspace.seconds)),
    ("join: sent by all nodes; by the busiest", |m| pair(m.join.cluster_bytes, m.join.busiest_bytes)),
    ("join: ring records, and time", |m| format!("{} in {}", m.join.records, seconds(m.join.seconds))),
    ("join: CPU per node and record", |m| m.join.cpu_ms.map_or("unknown".into(), |ms| format!("{ms:.1} ms"))),
];

/// The table in Markdown, with a column per cluster size.
pub fn format(columns: &[Measurements]) -> String {
    let line = |label: &str, cell: fn(&Measurements) -> String| {
        format!("| {label} | {} |\n", columns.iter().map(cell).collect::<Vec<_>>().join(" | "))
    };
    let header = line("members", |m| m.members.to_string()) + &"|---".repeat(columns.len() + 1) + "|\n";
    ROWS.iter().fold(header, |table, (label, cell)| table + &line(label, *cell))
}

/// The targets that one cluster size has missed.
pub fn misses(m: &Measurements) -> Vec<String> {
    let targets = [
        (m.detection.last_p99_s() < DETECTION_S_MAX, "failure detection"),
        (
            false_death_bound(m.suspicion_bound, &m.lossy, &m.provoked) <= FALSE_DEATHS_MAX,
            "false deaths (or too few samples)",
        ),
        (idle_bytes_per_s(m).max(lossy_bytes_per_s(m)) < GOSSIP_BYTES_PER_S_MAX, "gossip traffic"),
        (m.movement.worst_ratio <= MOVEMENT_MAX, "replicas moved by a join"),
    ];
    let missed = targets.into_iter().filter(|(is_met, _)| !is_met);
    missed.map(|(_, target)| format!("{target} at {} members", m.members)).collect()
}

fn idle_bytes_per_s(m: &Measurements) -> f64 {
    m.idle.bytes_per_s + wire::keep_alive_bytes_per_s(m.members)
}

/// A keep-alive is repeated until both it and its acknowledgement arrive.
pub fn lossy_bytes_per_s(m: &Measurements) -> f64 {
    let arriving = 1.0 - super::LOSS_PER_MILLION as f64 / 1e6;
    m.lossy.bytes_per_s + wire::keep_alive_bytes_per_s(m.members) / (arriving * arriving)
}

fn seconds(seconds: f64) -> String {
    format!("{seconds:.2} s")
}

fn rate(bytes_per_s: f64) -> String {
    bytes(bytes_per_s) + "/s"
}

fn pair(first: u64, second: u64) -> String {
    format!("{}; {}", bytes(first as f64), bytes(second as f64))
}

fn bytes(bytes: f64) -> String {
    if bytes < 1e6 { format!("{:.1} kB", bytes / 1e3) } else { format!("{:.1} MB", bytes / 1e6) }
}
