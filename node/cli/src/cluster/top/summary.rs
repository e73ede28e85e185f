//! Adds up the samples of the members.
//!
//! Invariant: as in each sample, no count exceeds the true one, or falls short of it by more than the error.

use crate::failure::{Failure, FailureKind};
use anser_client::{KeyspaceName, NoSample};
use anser_model::ring::NodeName;
use anser_proto::sample::{Ranking, Rankings, RequestSample, Subject};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The result of the command.
#[derive(Debug)]
pub(super) struct Summary {
    pub duration: Duration,
    pub total: RequestSample,
    pub sampled: Vec<NodeName>,
    pub omitted: BTreeMap<NoSample, Vec<NodeName>>,
}

impl Summary {
    /// Keeps `limit` rows of each ranking. Fails if no member has given a sample.
    pub fn of(
        answers: Vec<(NodeName, Result<RequestSample, NoSample>)>,
        duration: Duration,
        limit: usize,
    ) -> Result<Summary, Failure> {
        let mut samples = Vec::new();
        let mut sampled = Vec::new();
        let mut omitted = BTreeMap::<NoSample, Vec<NodeName>>::new();
        for (member, answer) in answers {
            match answer {
                Ok(sample) => {
                    samples.push(sample);
                    sampled.push(member);
                }
                Err(why) => omitted.entry(why).or_default().push(member),
            }
        }
        let summary = Summary { duration, total: sum(&samples, limit), sampled, omitted };
        if !samples.is_empty() {
            return Ok(summary);
        }
        let is_denied = summary.omitted.contains_key(&NoSample::NotAllowed);
        let kind = if is_denied { FailureKind::NotAllowed } else { FailureKind::Unavailable };
        Err(Failure::new(kind, summary.warnings().join("; ")))
    }

    /// One line for each reason why the figures are incomplete.
    pub fn warnings(&self) -> Vec<String> {
        let omission = |(why, members): (&NoSample, &Vec<NodeName>)| {
            let why = match why {
                NoSample::OldRelease => "release 0.6.0 cannot sample, so finish the upgrade",
                NoSample::Busy => "too many samples are running, so try again later",
                NoSample::NotAllowed => "the certificate was refused, so use another operator's profile",
                _ => "no answer, see `anser cluster status`",
            };
            let names: Vec<&str> = members.iter().map(NodeName::as_str).collect();
            format!("no sample from {}: {why}", names.join(", "))
        };
        let mut lines: Vec<String> = self.omitted.iter().map(omission).collect();
        let withheld: Vec<&str> = self.total.withheld.iter().map(KeyspaceName::as_str).collect();
        if !withheld.is_empty() {
            lines.push(format!(
                "the keys and groups of {} are omitted, since this operator has no read grant; see `anser \
                 access list`",
                withheld.join(", ")
            ));
        }
        lines
    }
}

fn sum(samples: &[RequestSample], limit: usize) -> RequestSample {
    let rankings = |select: fn(&RequestSample) -> &Rankings| Rankings {
        by_requests: merge(samples.iter().map(|sample| &select(sample).by_requests), limit),
        by_bytes: merge(samples.iter().map(|sample| &select(sample).by_bytes), limit),
    };
    let withheld: BTreeSet<&KeyspaceName> = samples.iter().flat_map(|sample| &sample.withheld).collect();
    RequestSample {
        requests: samples.iter().map(|sample| sample.requests).fold(0, u64::saturating_add),
        bytes: samples.iter().map(|sample| sample.bytes).fold(0, u64::saturating_add),
        keys: rankings(|sample| &sample.keys),
        groups: rankings(|sample| &sample.groups),
        clients: rankings(|sample| &sample.clients),
        withheld: withheld.into_iter().cloned().collect(),
    }
}

/// The error applies to the rows that are kept.
fn merge<'a>(rankings: impl Iterator<Item = &'a Ranking>, limit: usize) -> Ranking {
    let mut counts = BTreeMap::<&Subject, u64>::new();
    let mut error_max: u64 = 0;
    for ranking in rankings {
        error_max = error_max.saturating_add(ranking.error_max);
        for (subject, count) in &ranking.rows {
            let sum = counts.entry(subject).or_default();
            *sum = sum.saturating_add(*count);
        }
    }
    let mut rows: Vec<(&Subject, u64)> = counts.into_iter().collect();
    rows.sort_by_key(|(_, count)| Reverse(*count));
    let rows = rows.into_iter().take(limit).map(|(subject, count)| (subject.clone(), count));
    Ranking { rows: rows.collect(), error_max }
}
