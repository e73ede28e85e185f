//! The linearizable keyspaces that a development cluster creates at its start.

use super::layout::Layout;
use anser_client::Client;
use anser_client::linearizable::Mode;
use anser_model::KeyspaceName;
use anser_model::ring::Properties;
use anser_node::http;
use anyhow::{Context, Result, bail};
use std::time::{Duration, Instant};

/// How long the nodes may take to adopt the new keyspaces, and the pause between checks.
const ADOPTED_WITHIN: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Creates those that do not exist, and waits until every node knows them.
pub(super) async fn create(layout: &Layout, names: &[KeyspaceName]) -> Result<()> {
    if names.is_empty() {
        return Ok(());
    }
    let operator = Client::builder().profile(layout.operator_profile()).connect().await?;
    for name in names {
        let mut mode = operator.newest_ring().await?.keyspace_mode(name);
        if mode.is_none() {
            let Err(error) = operator.create_linearizable_keyspace(name, Properties::default()).await else {
                continue;
            };
            // A client's `SELECT` may have created it meanwhile.
            let found = operator.newest_ring().await?.keyspace_mode(name);
            mode = Some(found.ok_or(error).with_context(|| format!("cannot create keyspace {name}"))?);
        }
        if mode != Some(Mode::Linearizable) {
            bail!(
                "keyspace {name} exists and is not linearizable, and a mode cannot be changed; choose another name"
            );
        }
    }
    operator.close().await;
    let started = Instant::now();
    while !have_one_ring(layout).await && started.elapsed() < ADOPTED_WITHIN {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// Whether all nodes that answer have the same ring version.
async fn have_one_ring(layout: &Layout) -> bool {
    let mut versions = Vec::new();
    for node in &layout.nodes {
        if let Ok((200, page)) = http::get(node.http, "/api/v1/cluster").await {
            let page: serde_json::Value = serde_json::from_str(&page).unwrap_or_default();
            versions.push(page.get("step").cloned());
        }
    }
    versions.dedup();
    versions.len() <= 1
}
