//! Describes the members' risk reports, in the same words and JSON for `cluster status` and the console.
//!
//! Invariant: the number and length of the lines do not grow with the cluster.

#[cfg(test)]
mod tests;

use crate::runtime::messages::{age, expiry};
use anser_model::ring::SiteOutage;
use anser_model::{KeyspaceId, NodeId};
use anser_proto::risk::{CorruptionReport, ExpiringClient, GcPauseCause, GcPauseReport, RiskReport};
use serde::Serialize;
use std::collections::BTreeSet;

/// A line names at most this many members or keyspaces.
const NAMES_MAX: usize = 5;

/// One member's risks, with names and ages. Scripts rely on it, so fields may be added but never renamed.
#[derive(Clone, Debug, Serialize)]
pub struct MemberRisks {
    #[serde(skip)]
    member: String,
    corruption: CorruptionReport,
    scrub: Option<Scrub>,
    lost_page: Option<LostPage>,
    gc_pause: Option<GcPause>,
    certificates: Certificates,
}

#[derive(Clone, Copy, Debug, Serialize)]
struct Certificates {
    /// `None` until the expiry is near, and 0 after it.
    expires_in_seconds: Option<u64>,
    ca_expires_in_seconds: Option<u64>,
    is_reload_refused: bool,
}

#[derive(Clone, Copy, Debug, Serialize)]
struct Scrub {
    /// `None` until a scrub has finished since the member started.
    age_seconds: Option<u64>,
    is_overdue: bool,
}

#[derive(Clone, Debug, Serialize)]
struct LostPage {
    keyspace: String,
    age_seconds: u64,
}

#[derive(Clone, Debug, Serialize)]
struct GcPause {
    cause: &'static str,
    waits_for: Vec<String>,
    #[serde(skip)]
    is_site_down: bool,
    /// Whether a dead member was removed during the pause.
    #[serde(skip)]
    has_outlasted_removal: bool,
    age_seconds: u64,
}

/// How urgent a risk is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    /// Data is lost, or its repair needs an operator.
    Critical,
    /// It needs attention if it lasts.
    Warning,
    /// It needs no action.
    Info,
}

/// A risk that one or more members report.
#[derive(Clone, Debug, Serialize)]
pub struct Risk {
    /// A stable name for scripts.
    pub kind: &'static str,
    /// How urgent it is.
    pub severity: Severity,
    /// One line that includes the remedy.
    pub message: String,
}

/// The sources of the names and ages in a description.
pub struct RiskContext<'a> {
    /// The Unix time, in milliseconds.
    pub now_ms: u64,
    /// Whether a whole data centre is down.
    pub is_site_down: bool,
    /// The Unix time of the last removal of a dead member, if one is known.
    pub last_removal_ms: Option<u64>,
    /// The name of a member.
    pub member: &'a dyn Fn(&NodeId) -> String,
    /// The name of a keyspace, unless it was dropped.
    pub keyspace: &'a dyn Fn(KeyspaceId) -> Option<String>,
}

impl MemberRisks {
    /// Describes the report of `node`.
    pub fn new(node: &NodeId, report: &RiskReport, context: &RiskContext<'_>) -> MemberRisks {
        let now_ms = context.now_ms;
        let age_seconds = |at_ms: u64| now_ms.saturating_sub(at_ms) / 1000;
        let scrub = report.scrub.map(|scrub| Scrub {
            age_seconds: scrub.has_finished.then(|| age_seconds(scrub.since_ms)),
            is_overdue: scrub.is_overdue(now_ms),
        });
        let lost_page = report.lost_page.filter(|page| page.is_recent(now_ms)).and_then(|page| {
            Some(LostPage {
                keyspace: (context.keyspace)(page.keyspace)?,
                age_seconds: age_seconds(page.at_ms),
            })
        });
        let gc_pause = report.gc_pause.as_ref().map(|GcPauseReport { cause, members, since_ms }| GcPause {
            cause: cause.name(),
            waits_for: members.iter().map(context.member).collect(),
            is_site_down: context.is_site_down,
            has_outlasted_removal: context.last_removal_ms > Some(*since_ms),
            age_seconds: age_seconds(*since_ms),
        });
        let seconds_until = |at_ms: u64| at_ms.saturating_sub(now_ms) / 1000;
        let certificates = Certificates {
            expires_in_seconds: report.certificates.expires_at_ms.map(seconds_until),
            ca_expires_in_seconds: report.certificates.ca_expires_at_ms.map(seconds_until),
            is_reload_refused: report.certificates.is_reload_refused,
        };
        MemberRisks {
            member: (context.member)(node),
            corruption: report.corruption,
            scrub,
            lost_page,
            gc_pause,
            certificates,
        }
    }

    /// `None` unless the member has found corruption.
    pub(super) fn corruption(&self) -> Option<CorruptionReport> {
        Some(self.corruption).filter(|corruption| *corruption != CorruptionReport::default())
    }

    pub(super) fn scrub_age_seconds(&self) -> Option<u64> {
        self.scrub?.age_seconds
    }
}

impl Risk {
    /// The warning about these clients, if there are any.
    pub fn of_expiring_clients(clients: &[ExpiringClient], now_ms: u64) -> Option<Risk> {
        let first_ms = clients.iter().map(|client| client.expires_at_ms).min()?;
        let names: Vec<String> =
            clients.iter().map(|client| client.name.escape_debug().to_string()).collect();
        let message = format!(
            "client certificates: renew those of {}, the first of which {}",
            names.join(", "),
            expiry(first_ms.saturating_sub(now_ms) / 1000)
        );
        Some(Risk { kind: "client_certificate_expiry", severity: Severity::Warning, message })
    }

    /// The risks that these members report, the most urgent first.
    pub fn list<'a>(members: impl IntoIterator<Item = &'a MemberRisks>) -> Vec<Risk> {
        let members: Vec<&MemberRisks> = members.into_iter().collect();
        let urgent = [stuck_holes(&members), lost_pages(&members), corruption(&members), scrub(&members)];
        let certificates = [certificate_expiry(&members), ca_expiry(&members), refused_reload(&members)];
        let pauses = GcPauseCause::ALL.iter().filter_map(|cause| gc_pause(&members, *cause));
        let mut risks: Vec<Risk> = urgent.into_iter().chain(certificates).flatten().chain(pauses).collect();
        risks.sort_by_key(|risk| risk.severity as u8);
        risks
    }
}

fn stuck_holes(members: &[&MemberRisks]) -> Option<Risk> {
    let stuck = || members.iter().filter(|one| one.corruption.stuck_partitions > 0);
    let replicas: u64 = stuck().map(|one| u64::from(one.corruption.stuck_partitions)).sum();
    let message = format!(
        "corruption: {replicas} partition replicas on {} have holes that lack enough intact sources; start the \
         nodes that are down or, if the other replicas are damaged too, see `anser cluster accept-loss`",
        names(stuck().map(|one| &one.member))?
    );
    Some(Risk { kind: "stuck_holes", severity: Severity::Critical, message })
}

fn lost_pages(members: &[&MemberRisks]) -> Option<Risk> {
    let pages = || members.iter().filter_map(|one| one.lost_page.as_ref());
    let message = format!(
        "lost pages: a request needed a lost page of a large collection {} ago, in keyspace {}; delete the key \
         that fails, or restore it from a backup",
        age(pages().map(|page| page.age_seconds).min()?),
        names(pages().map(|page| &page.keyspace))?
    );
    Some(Risk { kind: "lost_pages", severity: Severity::Critical, message })
}

fn corruption(members: &[&MemberRisks]) -> Option<Risk> {
    let affected = || members.iter().filter(|one| one.corruption().is_some());
    let CorruptionReport { holes, found, repaired, .. } = affected().map(|one| one.corruption).sum();
    let message = format!(
        "corruption: {found} holes found, {repaired} repaired and {holes} open on {}; replace a disk on which \
         this recurs",
        names(affected().map(|one| &one.member))?
    );
    let severity = if holes > 0 { Severity::Warning } else { Severity::Info };
    Some(Risk { kind: "corruption", severity, message })
}

fn scrub(members: &[&MemberRisks]) -> Option<Risk> {
    let scrubs = || members.iter().filter_map(|one| Some((&one.member, one.scrub?)));
    if let Some(overdue) = names(scrubs().filter(|(_, scrub)| scrub.is_overdue).map(|(member, _)| member)) {
        let message = format!(
            "scrubbing is overdue by more than a day on {overdue}, so corruption may go unnoticed; check the \
             disk space and the log there"
        );
        return Some(Risk { kind: "scrub_overdue", severity: Severity::Warning, message });
    }
    let (seconds, member) =
        scrubs().filter_map(|(member, scrub)| Some((scrub.age_seconds?, member))).max()?;
    let message = format!("last scrub: {} ago on {member}, the oldest that a member reports", age(seconds));
    Some(Risk { kind: "scrub_age", severity: Severity::Info, message })
}

fn certificate_expiry(members: &[&MemberRisks]) -> Option<Risk> {
    let (names, seconds) = expiring(members, |certificates| certificates.expires_in_seconds)?;
    let message = format!(
        "certificates: renew those of {names}, the first of which {}; with a join token, see the log there",
        expiry(seconds)
    );
    let severity = if seconds == 0 { Severity::Critical } else { Severity::Warning };
    Some(Risk { kind: "certificate_expiry", severity, message })
}

fn ca_expiry(members: &[&MemberRisks]) -> Option<Risk> {
    let (names, seconds) = expiring(members, |certificates| certificates.ca_expires_in_seconds)?;
    let message = format!("certificates: a CA on {names} {}; rotate the CA", expiry(seconds));
    Some(Risk { kind: "ca_expiry", severity: Severity::Warning, message })
}

/// The members that report an expiry, and the time until the first.
fn expiring(members: &[&MemberRisks], seconds: fn(Certificates) -> Option<u64>) -> Option<(String, u64)> {
    let all = || members.iter().filter_map(|one| Some((&one.member, seconds(one.certificates)?)));
    Some((names(all().map(|(member, _)| member))?, all().map(|(_, seconds)| seconds).min()?))
}

fn refused_reload(members: &[&MemberRisks]) -> Option<Risk> {
    let refusing = members.iter().filter(|one| one.certificates.is_reload_refused);
    let message = format!(
        "certificates: the files on {} are unusable, so correct them before a restart; see `/ready` there",
        names(refusing.map(|one| &one.member))?
    );
    Some(Risk { kind: "certificate_refused", severity: Severity::Warning, message })
}

fn gc_pause(members: &[&MemberRisks], cause: GcPauseCause) -> Option<Risk> {
    let pauses = || {
        let all = members.iter().filter_map(|one| Some((&one.member, one.gc_pause.as_ref()?)));
        all.filter(|(_, pause)| pause.cause == cause.name())
    };
    let awaited = names(pauses().flat_map(|(_, pause)| &pause.waits_for));
    let awaited = awaited.unwrap_or_else(|| "another member".to_owned());
    let reason = match cause {
        // GC waits for every member, so the removal of one elsewhere would not help either.
        GcPauseCause::MemberDown if pauses().any(|(_, pause)| pause.is_site_down) => {
            format!("a data centre is down; watch the disk space, and {}", SiteOutage::REMEDY)
        }
        GcPauseCause::MemberDown if pauses().any(|(_, pause)| pause.has_outlasted_removal) => format!(
            "a member is down ({awaited}), and the removal of another did not end the pause; start it, or remove \
             it; if members often die, shorten `remove_after`"
        ),
        GcPauseCause::MemberDown => format!("a member is down ({awaited}); start it, or remove it"),
        GcPauseCause::Refused => {
            format!("a member holds hints or does not serve ({awaited}); see its `/ready`")
        }
        GcPauseCause::SlowLink => format!("the link to a member is slow ({awaited}); check its bandwidth"),
        GcPauseCause::NoReply => {
            format!("a member does not reply ({awaited}); check its load and the network")
        }
    };
    let message = format!(
        "tombstone GC has been paused for {} on {}, because {reason}",
        age(pauses().map(|(_, pause)| pause.age_seconds).max()?),
        names(pauses().map(|(member, _)| member))?
    );
    Some(Risk { kind: "gc_paused", severity: Severity::Warning, message })
}

/// The distinct names in order, up to a limit. `None` if there are none.
pub(super) fn names<'a>(all: impl Iterator<Item = &'a String>) -> Option<String> {
    let all: BTreeSet<&str> = all.map(String::as_str).collect();
    let shown: Vec<&str> = all.iter().copied().take(NAMES_MAX).collect();
    match all.len() - shown.len() {
        _ if all.is_empty() => None,
        0 => Some(shown.join(", ")),
        more => Some(format!("{} and {more} more", shown.join(", "))),
    }
}
