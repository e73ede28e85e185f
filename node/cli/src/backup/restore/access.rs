//! Restores the grants and revocations of a backup, and reports those that it did not restore.
//!
//! Invariant: no name gains access, which the ring enforces, and the restoring operator loses none.

use crate::access::{summary, warn_unconfirmed};
use crate::bulk::preflight;
use crate::failure::Failure;
use crate::output;
use crate::ring_error::explain;
use anser_client::access::{Access, AccessList, CertificateName, Rights};
use anser_client::{Client, KeyspaceName};
use serde_json::{Value, json};

/// What became of the saved rules.
#[derive(Debug, Default)]
pub(super) struct AccessReport {
    /// The names that have exactly their saved rights.
    restored: Vec<CertificateName>,
    /// The other saved names, each with the reason.
    not_restored: Vec<(CertificateName, String)>,
}

impl AccessReport {
    /// Warns that none of the rules is restored.
    pub fn skipped(saved: &AccessList, reason: &str) -> AccessReport {
        output::note(&format!("warning: the backup's grants and revocations are not restored: {reason}"));
        let not_restored = saved.iter().map(|(name, _)| (name.clone(), reason.to_owned()));
        AccessReport { restored: Vec::new(), not_restored: not_restored.collect() }
    }

    pub fn json(&self) -> Value {
        let not_restored =
            self.not_restored.iter().map(|(name, reason)| json!({ "name": name, "reason": reason }));
        json!({ "restored": self.restored, "not_restored": not_restored.collect::<Vec<_>>() })
    }

    pub fn line(&self) -> String {
        let restored = self.restored.len();
        match restored + self.not_restored.len() {
            0 => "the backup has no grants or revocations".to_owned(),
            saved => format!("restored the grants or revocations of {restored} of {saved} names"),
        }
    }
}

/// Restores the rules. `operator` is the name in the client's certificate, if that is an operator's.
pub(super) async fn restore(
    client: &Client,
    operator: Option<&str>,
    saved: &AccessList,
) -> Result<AccessReport, Failure> {
    let Some(operator) = operator else {
        return Ok(AccessReport::skipped(saved, "that needs an operator's certificate"));
    };
    let members = client.cluster().await?.members;
    let obstacle = |name: &CertificateName, rights: &Rights| {
        if name.as_str() == operator {
            return Some("it is the name of the operator who restores");
        }
        let is_member = members.iter().any(|member| member.name.as_str() == name.as_str());
        (is_member && *rights == Rights::Revoked).then_some("it is the name of a member")
    };
    let rules = saved.iter().filter(|(name, rights)| obstacle(name, rights).is_none());
    let rules: Vec<_> = rules.map(|(name, rights)| (name.clone(), rights.clone())).collect();
    let Access { list, unconfirmed, .. } = explain(client, client.restore_access(&rules).await).await?;
    warn_unconfirmed(&unconfirmed);
    let keyspaces = preflight::definitions(client).await?;
    let exists = |name: &KeyspaceName| keyspaces.iter().any(|keyspace| keyspace.name == *name);
    let mut report = AccessReport::default();
    for (name, rights) in saved.iter() {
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
