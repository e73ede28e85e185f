//! Fetches the grants and revocations that a backup saves.

use crate::ClientArgs;
use crate::access::operator_name;
use crate::failure::Failure;
use crate::output::name_of;
use crate::ring_error::explain;
use anser_client::Client;
use anser_client::access::AccessList;

/// The cluster's access list. A failure says why the backup must do without it.
pub(super) async fn fetch(args: &ClientArgs) -> Result<AccessList, Failure> {
    // Not left to the nodes, which would log and count a denial for every backup.
    if operator_name(&args.operator_profile()?)?.is_none() {
        return Err(Failure::usage("that needs an operator's certificate"));
    }
    args.run_as_operator(async |client, _| fetch_as_operator(client).await).await
}

async fn fetch_as_operator(client: &Client) -> Result<AccessList, Failure> {
    let list = explain(client, client.access().await).await?.list;
    if list.is_empty() {
        return Ok(list);
    }
    // Until the upgrade is complete, the operator may go back to a release that cannot read the rules.
    let old = explain(client, client.members_without_access_backup().await).await?;
    if old.is_empty() {
        return Ok(list);
    }
    let cluster = client.cluster().await?;
    let names: Vec<String> = old.iter().map(|node| name_of(&cluster, node)).collect();
    Err(Failure::usage(format!(
        "that needs release 0.4.0 or later on every member; upgrade or start {}",
        names.join(", ")
    )))
}
