//! Fetches the grants and revocations that a backup saves.

use crate::ClientArgs;
use crate::access::operator_name;
use crate::failure::Failure;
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
    Ok(explain(client, client.access().await).await?.list)
}
