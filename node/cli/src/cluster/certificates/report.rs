//! Prints the members' certificates, and decides whether a forced renewal is complete.

use crate::failure::{Failure, FailureKind};
use crate::output;
use anser_model::ring::NodeName;
use anser_proto::certificate::{CaFingerprint, CertificateReport, CertificateSummary, RenewalState};
use serde_json::{Value, json};

/// The digits of a fingerprint in the table.
const FINGERPRINT_DIGITS: usize = 12;

/// What the command has learned about one member.
pub(super) struct MemberCertificate {
    pub(super) name: NodeName,
    pub(super) answer: CertificateAnswer,
}

/// A member's report, or the reason why there is none.
pub(super) enum CertificateAnswer {
    Report(CertificateReport),
    /// The member did not answer this command.
    Unreachable(String),
    /// The member answers neither this command nor the other members.
    Down,
}

impl CertificateAnswer {
    pub(super) fn renewal(&self) -> Option<&RenewalState> {
        match self {
            CertificateAnswer::Report(report) => Some(&report.renewal),
            _ => None,
        }
    }

    fn certificate(&self) -> Option<&CertificateSummary> {
        match self {
            CertificateAnswer::Report(report) => Some(&report.certificate),
            _ => None,
        }
    }

    /// The state's name in the table and in JSON.
    fn state(&self) -> &'static str {
        match self {
            CertificateAnswer::Report(report) => match report.renewal {
                RenewalState::NoIssuer => "no_issuer",
                RenewalState::Idle => "idle",
                RenewalState::Pending => "pending",
                RenewalState::Renewed => "renewed",
                RenewalState::Failed(_) => "failed",
            },
            CertificateAnswer::Unreachable(_) => "unreachable",
            CertificateAnswer::Down => "down",
        }
    }

    fn problem(&self) -> Option<&str> {
        match self {
            CertificateAnswer::Report(CertificateReport { renewal: RenewalState::Failed(why), .. })
            | CertificateAnswer::Unreachable(why) => Some(why.as_str()),
            CertificateAnswer::Report(_) => None,
            CertificateAnswer::Down => Some(
                "it is down; if it misses a CA rotation, see \"A member that was off\" in \
                 deploy/docs/certificates.md",
            ),
        }
    }
}

/// Prints a row for each member, and then their problems.
pub(super) fn print(members: &[MemberCertificate], as_json: bool) -> Result<(), Failure> {
    if as_json {
        let members: Vec<Value> = members.iter().map(document).collect();
        return output::json(&json!({ "members": members }));
    }
    output::line(&output::table(
        &["NODE", "RENEWAL", "SIGNED BY", "TRUSTS", "EXPIRES"],
        members.iter().map(row),
    ))?;
    for member in members {
        if let Some(problem) = member.answer.problem() {
            // The text may come from another machine, and must not control the terminal.
            output::line(&format!("{}: {}", member.name, problem.replace(char::is_control, " ")))?;
        }
    }
    Ok(())
}

/// Fails unless every member has renewed. One that is down is excused, unless the operator has `named` it.
pub(super) fn check_renewed(members: &[MemberCertificate], named: &[NodeName]) -> Result<(), Failure> {
    let mut unrenewed = Vec::new();
    let mut remedy = "correct the cause, and run the command again";
    for MemberCertificate { name, answer } in members {
        let is_excused = matches!(answer, CertificateAnswer::Down) && !named.contains(name);
        if is_excused || answer.renewal() == Some(&RenewalState::Renewed) {
            continue;
        }
        unrenewed.push(format!("{name} ({})", answer.state()));
        if answer.renewal() == Some(&RenewalState::NoIssuer) {
            remedy = "replace the files of a member without a join token yourself (`anser certs renew`), and \
                      select the other members with --node";
        }
    }
    if unrenewed.is_empty() {
        return Ok(());
    }
    Err(Failure::new(FailureKind::Unavailable, format!("not renewed: {}; {remedy}", unrenewed.join(", "))))
}

fn row(member: &MemberCertificate) -> Vec<String> {
    let mut cells = vec![member.name.to_string(), member.answer.state().to_owned()];
    if let Some(certificate) = member.answer.certificate() {
        let trusted: Vec<String> = certificate.trusted.iter().map(abbreviated).collect();
        cells.push(certificate.signed_by.as_ref().map_or_else(|| "untrusted".to_owned(), abbreviated));
        cells.push(trusted.join(","));
        cells.extend(expiry(certificate));
    }
    cells
}

fn document(member: &MemberCertificate) -> Value {
    let certificate = member.answer.certificate();
    let signed_by = certificate.and_then(|certificate| certificate.signed_by);
    let trusts: Option<Vec<String>> =
        certificate.map(|certificate| certificate.trusted.iter().map(ToString::to_string).collect());
    json!({
        "name": member.name,
        "renewal": member.answer.state(),
        "problem": member.answer.problem(),
        "signed_by": signed_by.map(|ca| ca.to_string()),
        "trusts": trusts,
        "expires": certificate.and_then(expiry),
    })
}

fn abbreviated(ca: &CaFingerprint) -> String {
    ca.to_string().chars().take(FINGERPRINT_DIGITS).collect()
}

fn expiry(certificate: &CertificateSummary) -> Option<String> {
    u64::try_from(certificate.expires_at_s).ok().map(output::utc)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_member_that_is_down_may_stay_unrenewed() {
        let report = |renewal| {
            let certificate = CertificateSummary { expires_at_s: 0, signed_by: None, trusted: Vec::new() };
            CertificateAnswer::Report(CertificateReport { certificate, renewal })
        };
        for (answer, is_complete) in [
            (report(RenewalState::Renewed), true),
            (CertificateAnswer::Down, true),
            (report(RenewalState::Idle), false),
            (report(RenewalState::Pending), false),
            (report(RenewalState::NoIssuer), false),
            (report(RenewalState::Failed("why".to_owned())), false),
            (CertificateAnswer::Unreachable("why".to_owned()), false),
        ] {
            let state = answer.state();
            let members = [MemberCertificate { name: NodeName::new("n1").unwrap(), answer }];
            assert_eq!(check_renewed(&members, &[]).is_ok(), is_complete, "{state}");
            let named = [NodeName::new("n1").unwrap()];
            assert_eq!(check_renewed(&members, &named).is_ok(), state == "renewed", "{state}");
        }
    }
}
