//! Restores the grants and revocations of a backup, and reports those that it did not restore.
//!
//! Invariant (I-393): a name gains access only to the new, empty keyspace that replaces a dropped one in a
//! restore from a repository. A revoked name gains none, and the restoring operator loses none.

use crate::access::{summary, warn_unconfirmed};
use crate::backup::format::BackupHeader;
use crate::bulk::preflight;
use crate::failure::Failure;
use crate::output;
use crate::ring_error::explain;
use anser_client::access::{Access, AccessList, CertificateName, Permission, Rights};
use anser_client::{Client, KeyspaceName};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// The grants and revocations of a backup.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct SavedRules {
    /// When they were read from the cluster.
    pub time_ms: u64,
    /// The cluster's ring version at that time. Files and the segments of release 0.6.0 lack it.
    pub ring_version: Option<u64>,
    /// Whether their writer has seen a rollback of the cluster, which lowers that version.
    pub follows_rollback: bool,
    /// The ways in which rollbacks have changed the rights of the point's time.
    pub warnings: BTreeSet<String>,
    /// Whether the repository may have lost newer ones.
    pub may_be_outdated: bool,
    rights: BTreeMap<CertificateName, Rights>,
    /// The point's rules for each keyspace whose name these rules may give to a newer keyspace.
    replaced: BTreeMap<KeyspaceName, SavedRules>,
}

/// What became of the saved rules.
#[derive(Debug, Default)]
pub(super) struct AccessReport {
    /// The names that have exactly their saved rights.
    restored: Vec<CertificateName>,
    /// The other saved names, each with the reason.
    not_restored: Vec<(CertificateName, String)>,
    may_be_outdated: bool,
}

impl SavedRules {
    pub fn of_header(header: &BackupHeader) -> SavedRules {
        let rights = header.access.iter().map(|(name, rights)| (name.clone(), rights.clone()));
        SavedRules { time_ms: header.started_at_ms, rights: rights.collect(), ..SavedRules::default() }
    }

    /// The rules of a repository's segment. `time_ms` is 0 for those that only stand in for newer ones.
    pub fn of_segment(header: &BackupHeader, time_ms: u64) -> SavedRules {
        SavedRules { time_ms, ..SavedRules::of_header(header) }
    }

    /// The newest rules that list any name, or stand in for lost ones. A writer without an operator's
    /// certificate saves none. Times decide only where ring versions cannot (I-481).
    pub fn newest(all: impl IntoIterator<Item = SavedRules>) -> Option<SavedRules> {
        let telling = all.into_iter().filter(|rules| !rules.rights.is_empty() || rules.may_be_outdated);
        let telling: Vec<SavedRules> = telling.collect();
        let has_versions = telling.iter().all(|rules| rules.ring_version.is_some())
            && telling.chunk_by(|a, b| a.follows_rollback == b.follows_rollback).count() == 1;
        telling.into_iter().max_by_key(|rules| (rules.ring_version.filter(|_| has_versions), rules.time_ms))
    }

    /// Takes the grants of a dropped keyspace from earlier rules. Revoked and unrestricted names stay so.
    pub fn revive(&mut self, keyspace: &KeyspaceName, earlier: &SavedRules) {
        for (name, permission) in earlier.grants_of(keyspace) {
            if let Some(Rights::Granted(grants)) = self.rights.get_mut(name) {
                grants.insert(keyspace.clone(), permission);
            }
        }
    }

    /// Repeats the revocations from before a rollback of the cluster, and gives their earlier rights to the
    /// names that it has left unrestricted. They could otherwise read the `keyspaces` that are restored.
    pub fn restrict_again<'a>(
        &mut self,
        earlier: &SavedRules,
        keyspaces: impl Iterator<Item = &'a KeyspaceName> + Clone,
    ) {
        self.warnings.extend(earlier.warnings.iter().cloned());
        for (name, rights) in &earlier.rights {
            let permission_in = |rights: &Rights, keyspace: &KeyspaceName| {
                rights.grants().find(|(granted, _)| *granted == keyspace).map(|(_, permission)| permission)
            };
            match self.rights.get(name) {
                Some(Rights::Revoked) => {}
                // The rollback may have returned a withdrawn grant, or an operator may have made it since.
                Some(later) if *rights != Rights::Revoked => {
                    let wider =
                        keyspaces.clone().filter(|it| permission_in(later, it) > permission_in(rights, it));
                    self.warnings.extend(wider.map(|keyspace| {
                        format!(
                            "{name} has more access to keyspace {keyspace} than before the cluster's rollback"
                        )
                    }));
                }
                _ => {
                    let access = summary(rights);
                    self.warnings.insert(format!(
                        "the restore sets the access of {name} to \"{access}\", as before the cluster's rollback"
                    ));
                    self.rights.insert(name.clone(), rights.clone());
                }
            }
        }
    }

    /// Keeps the grants of a dropped keyspace whose name is in use again, unless the newer keyspace has other
    /// grants. An interrupted restore may have created that keyspace.
    pub fn keep_replaced(&mut self, keyspace: &KeyspaceName, earlier: &SavedRules) {
        let earlier_grants = earlier.grants_of(keyspace);
        if self.grants_of(keyspace).iter().all(|grant| earlier_grants.contains(grant)) {
            self.replaced.insert(keyspace.clone(), earlier.clone());
        }
    }

    /// Gives the kept grants to the empty keyspaces that replace dropped ones.
    pub fn revive_replaced(&mut self, replacements: &[KeyspaceName]) {
        for keyspace in replacements {
            if let Some(earlier) = self.replaced.remove(keyspace) {
                self.revive(keyspace, &earlier);
            }
        }
    }

    /// The restricted names that have a grant for a keyspace.
    pub fn grants_of(&self, keyspace: &KeyspaceName) -> Vec<(&CertificateName, Permission)> {
        let mut found = Vec::new();
        for (name, rights) in &self.rights {
            if let Some((_, permission)) = rights.grants().find(|(granted, _)| *granted == keyspace) {
                found.push((name, permission));
            }
        }
        found
    }

    /// The saved grants that a new keyspace lacks in the cluster's `list` (I-462). `is_created` says whether
    /// this restore has made the keyspace.
    pub fn missing_grants(
        &self,
        keyspace: &KeyspaceName,
        is_created: bool,
        list: &AccessList,
    ) -> Vec<(&CertificateName, Permission)> {
        let has_grant = |rights: &Rights| rights.grants().any(|(granted, _)| granted == keyspace);
        // The grants of any other keyspace are an operator's choice.
        let is_chosen = !is_created && list.iter().any(|(_, rights)| has_grant(rights));
        if is_chosen || self.may_be_outdated {
            return Vec::new();
        }
        let mut grants = self.replaced.get(keyspace).unwrap_or(self).grants_of(keyspace);
        grants.retain(|(name, _)| {
            let is_restricted = |rights: &Rights| matches!(rights, Rights::Granted(_));
            self.rights.get(*name).is_some_and(is_restricted)
                && list
                    .rights(name.as_str())
                    .is_some_and(|rights| is_restricted(rights) && !has_grant(rights))
        });
        grants
    }
}

impl AccessReport {
    /// Warns that none of the rules is restored.
    pub fn skipped(saved: &SavedRules, reason: &str) -> AccessReport {
        output::note(&format!("warning: the backup's grants and revocations are not restored: {reason}"));
        let not_restored = saved.rights.keys().map(|name| (name.clone(), reason.to_owned()));
        AccessReport { not_restored: not_restored.collect(), ..AccessReport::default() }
    }

    pub fn json(&self) -> Value {
        let not_restored =
            self.not_restored.iter().map(|(name, reason)| json!({ "name": name, "reason": reason }));
        let mut report =
            json!({ "restored": self.restored, "not_restored": not_restored.collect::<Vec<_>>() });
        if let Some(fields) = report.as_object_mut().filter(|_| self.may_be_outdated) {
            fields.insert("may_be_outdated".to_owned(), true.into());
        }
        report
    }

    pub fn line(&self) -> String {
        let restored = self.restored.len();
        let line = match restored + self.not_restored.len() {
            0 => "the backup has no grants or revocations".to_owned(),
            saved => format!("restored the grants or revocations of {restored} of {saved} names"),
        };
        if self.may_be_outdated {
            format!("{line}; newer ones may be lost, so check `anser access list`")
        } else {
            line
        }
    }
}

/// Restores the rules. `operator` is the name in the client's certificate, if that is an operator's.
/// `replacements` are the empty keyspaces that replace dropped ones. It can be repeated after any failure.
pub(super) async fn restore(
    client: &Client,
    operator: Option<&str>,
    saved: &SavedRules,
    replacements: &[KeyspaceName],
) -> Result<AccessReport, Failure> {
    let Some(operator) = operator else {
        return Ok(AccessReport::skipped(saved, "that needs an operator's certificate"));
    };
    let cluster = client.cluster().await?;
    let obstacle = |name: &CertificateName, rights: &Rights| {
        if name.as_str() == operator {
            return Some("it is the name of the operator who restores");
        }
        let is_member = cluster.members.iter().any(|member| member.name.as_str() == name.as_str());
        (is_member && *rights == Rights::Revoked).then_some("it is the name of a member")
    };
    let rules = saved.rights.iter().filter(|(name, rights)| obstacle(name, rights).is_none());
    let rules: Vec<_> = rules.map(|(name, rights)| (name.clone(), rights.clone())).collect();
    for keyspace in replacements {
        grant_again(client, operator, saved, keyspace).await?;
    }
    let Access { list, unconfirmed, .. } = explain(client, client.restore_access(&rules).await).await?;
    warn_unconfirmed(&unconfirmed);
    let keyspaces = preflight::definitions(client).await?;
    let exists = |name: &KeyspaceName| keyspaces.iter().any(|keyspace| keyspace.name == *name);
    let mut report = AccessReport { may_be_outdated: saved.may_be_outdated, ..AccessReport::default() };
    for (name, rights) in &saved.rights {
        let actual = list.rights(name.as_str());
        if actual == Some(rights) {
            report.restored.push(name.clone());
            continue;
        }
        let reason = obstacle(name, rights).unwrap_or_else(|| cause_of_difference(rights, actual, exists));
        let actual = actual.map_or_else(|| "every keyspace".to_owned(), summary);
        output::note(&format!(
            "warning: the access of {name} is \"{actual}\" instead of \"{}\": {reason}; see `anser access`",
            summary(rights)
        ));
        report.not_restored.push((name.clone(), reason.to_owned()));
    }
    Ok(report)
}

/// Returns the grants that the cluster discarded when it dropped a keyspace. Restoring a name's rules cannot
/// do that, since a name that is already restricted keeps its rights.
async fn grant_again(
    client: &Client,
    operator: &str,
    saved: &SavedRules,
    keyspace: &KeyspaceName,
) -> Result<(), Failure> {
    let Access { list, .. } = explain(client, client.access().await).await?;
    let mut missing = saved.grants_of(keyspace);
    for (name, rights) in list.iter().filter(|(name, _)| name.as_str() != operator) {
        let Some((_, permission)) = rights.grants().find(|(granted, _)| *granted == keyspace) else {
            continue;
        };
        // No restore has made this grant, so an operator has chosen the access to the new keyspace.
        if !missing.contains(&(name, permission)) {
            return Ok(());
        }
        missing.retain(|(saved_name, _)| *saved_name != name);
    }
    for (name, permission) in missing {
        let is_restricted = matches!(list.rights(name.as_str()), Some(Rights::Granted(_)));
        if is_restricted && name.as_str() != operator {
            explain(client, client.grant(name, keyspace, permission).await).await?;
        }
    }
    Ok(())
}

/// Names the commands that return the saved grants which these new keyspaces lack. A repeated restore cannot
/// do that, since the keyspaces then hold keys.
pub(super) async fn advise_grants(
    client: &Client,
    saved: &SavedRules,
    replacements: &[KeyspaceName],
    created: &[KeyspaceName],
) {
    let keyspaces: BTreeSet<&KeyspaceName> =
        replacements.iter().chain(created).chain(saved.replaced.keys()).collect();
    if keyspaces.is_empty() {
        return;
    }
    // Only an operator can read the rules, or grant anything.
    let Ok(Access { list, .. }) = client.access().await else { return };
    for keyspace in keyspaces {
        let mut commands = Vec::new();
        for (name, permission) in saved.missing_grants(keyspace, created.contains(keyspace), &list) {
            commands.push(format!("`anser access grant {name} {keyspace} {}`", permission.name()));
        }
        if !commands.is_empty() {
            output::note(&format!(
                "warning: keyspace {keyspace} lacks the grants that it had at the point; repeating the restore \
                 with --access does not return them; if they should apply to it, run {}",
                commands.join(" and ")
            ));
        }
    }
}

/// Why a name has other rights than the saved ones that the ring has accepted.
fn cause_of_difference(
    saved: &Rights,
    actual: Option<&Rights>,
    exists: impl Fn(&KeyspaceName) -> bool,
) -> &'static str {
    let possible = saved.grants().filter(|(keyspace, _)| exists(keyspace));
    match actual.is_some_and(|actual| *actual != Rights::Revoked && actual.grants().eq(possible)) {
        true => "some of its keyspaces do not exist",
        false => "it keeps the rights that it has in this cluster",
    }
}
