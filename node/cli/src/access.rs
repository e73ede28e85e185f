//! `anser access`: certificate revocations and per-keyspace grants.
//!
//! Invariant: the output never suggests that a certificate is blocked while a member may still accept it.

use crate::failure::{Failure, FailureKind};
use crate::ring_error::explain;
use crate::{ClientArgs, output};
use anser_client::access::{Access, AccessChanged, AccessError, CertificateName, Permission, Rights};
use anser_client::keyspaces::ChangeError;
use anser_client::ring::NodeName;
use anser_client::{Client, HostProfile, KeyspaceName, RingError};
use anser_quic::{Credentials, Kind};
use serde_json::{Value, json};

/// Advice on blocking a certificate that works without a majority of voters.
const ROTATE_CA: &str =
    "to block a certificate now, rotate the CA (\"CA rotation\" in deploy/docs/security.md)";

/// Subcommands of `anser access`.
#[derive(Debug, clap::Subcommand)]
pub enum AccessCommand {
    /// List revocations and grants, and the members that have not confirmed them
    #[command(after_help = "Example:\n  anser access list --json | jq .unconfirmed")]
    List(ClientArgs),
    /// Revoke all certificates with a given name, including on open connections
    #[command(after_help = "\
Example:
  anser access revoke old-laptop

Applies to clients, operators and nodes that are not members. Issue the replacement certificate
under a different name. An operator cannot revoke its own name.")]
    Revoke(NameArgs),
    /// Set the permission of a certificate name for one keyspace
    #[command(after_help = "\
Examples:
  anser access grant web orders write
  anser access grant reports orders read

A name without grants may read and write every keyspace. Once it has a grant, it has only the
permissions that were granted.")]
    Grant {
        #[command(flatten)]
        target: NameArgs,
        /// Name of an existing keyspace
        #[arg(value_parser = |text: &str| KeyspaceName::new(text))]
        keyspace: KeyspaceName,
        /// Permission: none, read or write (write includes read)
        #[arg(value_parser = permission)]
        permission: Permission,
    },
    /// Remove a name's revocation or grants, which restores full access to all keyspaces
    #[command(after_help = "Example:\n  anser access reset web")]
    Reset(NameArgs),
}

/// The certificate name whose rights change.
#[derive(Debug, clap::Args)]
pub struct NameArgs {
    /// Name in the certificate, as given to `anser certs`
    #[arg(value_parser = |text: &str| CertificateName::new(text))]
    name: CertificateName,
    #[command(flatten)]
    client: ClientArgs,
}

impl AccessCommand {
    pub async fn run(self) -> Result<(), Failure> {
        match self {
            AccessCommand::List(args) => list(&args).await.map_err(|failure| failure.at("access list")),
            AccessCommand::Revoke(target) => {
                target.change("revoke", "is revoked", async |client| client.revoke(&target.name).await).await
            }
            AccessCommand::Grant { target, keyspace, permission } => {
                let result = format!(
                    "has permission {} in keyspace {keyspace}, and no access to keyspaces without a grant",
                    permission.name()
                );
                target
                    .change("grant", &result, async |client| {
                        client.grant(&target.name, &keyspace, permission).await
                    })
                    .await
            }
            AccessCommand::Reset(target) => {
                let result = "may read and write every keyspace";
                target.change("reset", result, async |client| client.reset_access(&target.name).await).await
            }
        }
    }
}

async fn list(args: &ClientArgs) -> Result<(), Failure> {
    let fetch = async |client: &Client, _: &_| explain(client, client.access().await).await;
    let Access { list, unconfirmed, .. } = args.run_as_operator(fetch).await?;
    if args.json {
        let names: Vec<Value> = list.iter().map(|(name, rights)| document(name, rights)).collect();
        output::json(&json!({ "names": names, "unconfirmed": unconfirmed }))?;
    } else {
        for (name, rights) in list.iter() {
            output::line(&format!("{name}: {}", summary(rights)))?;
        }
        let other = if list.is_empty() { "" } else { " other" };
        output::line(&format!("every{other} name may read and write every keyspace"))?;
    }
    warn_unconfirmed(&unconfirmed);
    Ok(())
}

impl NameArgs {
    /// Commits a change, and prints the name followed by `result`.
    async fn change(
        &self,
        action: &str,
        result: &str,
        commit: impl AsyncFnOnce(&Client) -> Result<AccessChanged, RingError>,
    ) -> Result<(), Failure> {
        let name = &self.name;
        let commit = async |client: &Client, _: &_| explain_refusal(client, commit(client).await).await;
        let committed = self.client.run_as_operator(commit).await;
        let AccessChanged { unconfirmed, .. } =
            committed.map_err(|failure| with_consequence(failure, name).at(format!("access {action}")))?;
        if self.client.json {
            output::json(&json!({ "name": name, "action": action, "unconfirmed": unconfirmed }))?;
        } else {
            let members = if unconfirmed.is_empty() { "all" } else { "not all" };
            output::line(&format!("{name} {result}; {members} members have confirmed"))?;
        }
        warn_unconfirmed(&unconfirmed);
        Ok(())
    }
}

/// Like [`explain`], with the errors that are specific to access changes.
async fn explain_refusal<T>(client: &Client, result: Result<T, RingError>) -> Result<T, Failure> {
    match &result {
        Err(error @ RingError::Refused(ChangeError::Access(AccessError::OperatorRevoked(_)))) => {
            Err(Failure::new(FailureKind::NotAllowed, error))
        }
        Err(RingError::Unknown) => Err(Failure::new(
            FailureKind::Unknown,
            "unknown: the voters did not decide in time; run the command again",
        )),
        _ => explain(client, result).await,
    }
}

/// Extends a failure caused by the cluster with its effect on the name's access.
fn with_consequence(failure: Failure, name: &CertificateName) -> Failure {
    let state = match failure.kind {
        FailureKind::Unavailable | FailureKind::Unreachable => "access remains unchanged",
        FailureKind::Unknown => "until then, assume that access remains unchanged",
        FailureKind::Missing
        | FailureKind::Usage
        | FailureKind::Conflict
        | FailureKind::NotAllowed
        | FailureKind::Interrupted
        | FailureKind::Bug => return failure,
    };
    Failure::new(failure.kind, format!("{failure}; {state} for {name}; {ROTATE_CA}"))
}

/// The name in the profile's certificate, if that is an operator's.
pub(crate) fn operator_name(profile: &HostProfile) -> Result<Option<String>, Failure> {
    let credentials = Credentials::load(&profile.ca, &profile.cert, &profile.key).map_err(Failure::usage)?;
    let identity = credentials.identity();
    Ok((identity.kind == Kind::Operator).then(|| identity.name.clone()))
}

pub(crate) fn warn_unconfirmed(members: &[NodeName]) {
    if !members.is_empty() {
        let names: Vec<&str> = members.iter().map(NodeName::as_str).collect();
        output::note(&format!(
            "not confirmed by {}: a member enforces the previous rights until it learns of the change from \
             another member; check again with `anser access list`",
            names.join(", ")
        ));
    }
}

fn document(name: &CertificateName, rights: &Rights) -> Value {
    let grants: Value =
        rights.grants().map(|(keyspace, permission)| (keyspace.as_str(), permission.name())).collect();
    json!({ "name": name, "revoked": *rights == Rights::Revoked, "grants": grants })
}

pub(crate) fn summary(rights: &Rights) -> String {
    let grants: Vec<String> =
        rights.grants().map(|(keyspace, permission)| format!("{keyspace}={}", permission.name())).collect();
    if *rights == Rights::Revoked {
        "revoked".to_owned()
    } else if grants.is_empty() {
        "no keyspaces".to_owned()
    } else {
        grants.join(" ")
    }
}

fn permission(text: &str) -> Result<Permission, &'static str> {
    let all = [Permission::None, Permission::Read, Permission::Write];
    all.into_iter().find(|permission| permission.name() == text).ok_or("expected none, read or write")
}
