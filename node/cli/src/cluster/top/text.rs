//! The tables of `anser cluster top`.
//!
//! Invariant: names are escaped, also in a pipe, so that a key can neither control a terminal nor add a row.

use super::summary::Summary;
use crate::output;
use anser_proto::sample::{Ranking, Subject};
use indicatif::HumanBytes;
use std::time::Duration;

/// The unit of a ranking, and the count of the whole cluster.
#[derive(Clone, Copy)]
enum Total {
    Requests(u64),
    Bytes(u64),
}

impl Total {
    /// A count in this unit, per second.
    fn rate(self, count: u64, duration: Duration) -> String {
        let rate = count as f64 / duration.as_secs_f64();
        match self {
            Total::Requests(_) => format!("{rate:.1}/s"),
            Total::Bytes(_) => format!("{}/s", HumanBytes(rate.ceil() as u64)),
        }
    }
}

pub(super) fn of(summary: &Summary) -> String {
    let Summary { duration, total, sampled, omitted } = summary;
    let requests = Total::Requests(total.requests);
    let bytes = Total::Bytes(total.bytes);
    let mut sections = vec![format!(
        "sampled {} of {} members for {}: requests {}, bytes {}",
        sampled.len(),
        sampled.len() + omitted.values().map(Vec::len).sum::<usize>(),
        anser_node::duration::format(*duration),
        requests.rate(total.requests, *duration),
        bytes.rate(total.bytes, *duration),
    )];
    for (heading, rankings) in [("KEY", &total.keys), ("GROUP", &total.groups), ("CLIENT", &total.clients)] {
        sections.extend(table(heading, &rankings.by_requests, requests, *duration));
        sections.extend(table(heading, &rankings.by_bytes, bytes, *duration));
    }
    sections.join("\n\n")
}

/// `None` for a ranking without rows.
fn table(heading: &str, ranking: &Ranking, total: Total, duration: Duration) -> Option<String> {
    if ranking.rows.is_empty() {
        return None;
    }
    let (unit, whole) = match total {
        Total::Requests(whole) => ("REQUESTS", whole),
        Total::Bytes(whole) => ("BYTES", whole),
    };
    let rows = ranking.rows.iter().map(|(subject, count)| {
        let share = format!("{:.1}%", 100.0 * *count as f64 / whole.max(1) as f64);
        [total.rate(*count, duration), share, subject.keyspace.to_string(), name(subject)]
    });
    let mut table = output::table(&[unit, "SHARE", "KEYSPACE", heading], rows);
    if ranking.error_max > 0 {
        table += &format!("\n(each may be up to {} higher)", total.rate(ranking.error_max, duration));
    }
    Some(table)
}

fn name(subject: &Subject) -> String {
    let mut escaped = Vec::new();
    let _infallible = output::write_escaped(&mut escaped, &subject.name);
    let more = if subject.digest.is_some() { "…" } else { "" };
    format!("{}{more}", String::from_utf8_lossy(&escaped))
}
