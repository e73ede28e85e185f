//! Resizes a running development cluster: `anser dev --nodes K` while another `dev` is running.
//!
//! This process updates `dev.json` and changes the membership. The running `dev` starts and stops the
//! processes.
//!
//! Invariant: a node is stopped only after it has transferred all its data. An interrupted resize is
//! completed by the next resize or the next start.

use super::layout::Layout;
use super::marker::{Marker, NodeEntry, Shape, resize_plan};
use super::{DevArgs, POLL_INTERVAL, STOP_TIMEOUT, ports};
use crate::cluster::change::ChangeRequest;
use crate::cluster::rebalance::{self, RebalanceJson};
use crate::output;
use crate::output::warnings::PauseArgs;
use anser_client::{Client, HostPort, HostProfile};
use anser_model::ring::NodeName;
use anser_node::{http, runtime};
use anyhow::{Context, Result, bail};
use std::fs::File;
use std::path::Path;
use std::time::Instant;

/// Whether a `dev` is running in the directory.
pub(super) fn is_running(dir: &Path) -> bool {
    let Ok(lock) = File::open(dir.join("lock")) else { return false };
    rustix::fs::flock(&lock, rustix::fs::FlockOperation::NonBlockingLockShared).is_err()
}

/// Adds and removes nodes to reach the requested shape, and waits for rebalancing to finish.
pub(super) async fn run(args: &DevArgs) -> Result<()> {
    let dir = args.dir.canonicalize()?;
    let existing =
        Marker::read(&dir)?.context("the cluster is still starting; try again once it is ready")?;
    let shape = Shape {
        dcs: args.dcs.unwrap_or(existing.shape.dcs),
        nodes: args.nodes.unwrap_or(existing.shape.nodes),
    };
    let layout = Layout::of(dir.clone(), existing);
    let removed = removed(&layout).await;
    let stays = |entry: &&NodeEntry| !removed.contains(&entry.name);
    let staying: Vec<NodeEntry> = layout.marker.places.iter().filter(stays).cloned().collect();
    let (added, dropped) = resize_plan(&staying, shape)?;
    let grown = with(&layout, |places| places.extend(added.clone()));
    let is_new = |name: &String| added.iter().any(|entry| entry.name == *name);
    let new: Vec<_> = grown.nodes.iter().filter(|plan| is_new(&plan.name)).cloned().collect();
    grown.check_sentinel_ports()?;
    ports::wait_until_free(&new).await?;
    grown.write_files()?;
    grown.marker.write(&dir)?;
    let joins = new.iter().map(|plan| ChangeRequest::Join(HostPort::from(plan.quic)));
    let leaves =
        dropped.iter().map(|entry| NodeName::new(&entry.name).map(|name| ChangeRequest::Remove(name.into())));
    let requests = joins.map(Ok).chain(leaves).collect::<Result<Vec<ChangeRequest>, _>>()?;
    let changed = change(&layout, &requests, args.fewer_replicas, false).await;
    let gone = |entry: &NodeEntry| {
        let leaves = changed.is_ok() && dropped.iter().any(|one| one.name == entry.name);
        leaves || removed.contains(&entry.name) || changed.is_err() && is_new(&entry.name)
    };
    let mut resized = with(&grown, |places| places.retain(|entry| !gone(entry)));
    if changed.is_ok() {
        resized.marker.shape = shape;
    }
    resized.write_files()?;
    resized.marker.write(&dir)?;
    let moved = changed?;
    wait_for_removal(&resized, dropped.iter().map(|entry| &entry.name)).await?;
    print_result(&resized, &moved, args.json)
}

/// A copy of the layout with an altered list of nodes.
fn with(layout: &Layout, alter: impl FnOnce(&mut Vec<NodeEntry>)) -> Layout {
    let mut marker = Marker { is_reshaped: true, ..layout.marker.clone() };
    alter(&mut marker.places);
    Layout::of(layout.dir.clone(), marker)
}

async fn change(
    layout: &Layout,
    requests: &[ChangeRequest],
    fewer_replicas: bool,
    no_wait: bool,
) -> Result<RebalanceJson> {
    let profile = HostProfile::from_file(layout.operator_profile())?;
    let client = Client::connect_to_hosts(profile.clone()).await?;
    let done = rebalance::change(&client, &profile, requests, fewer_replicas, no_wait, PauseArgs::SKIP).await;
    client.close().await;
    Ok(done?)
}

/// Completes an interrupted resize without decommissioning any node: joins new nodes, and drops those that
/// were already removed.
pub(super) async fn complete(layout: &Layout) -> Result<()> {
    let removed = removed(layout).await;
    if !removed.is_empty() {
        with(layout, |places| places.retain(|entry| !removed.contains(&entry.name)))
            .marker
            .write(&layout.dir)?;
    }
    let client = Client::connect_to_hosts(HostProfile::from_file(layout.client_profile())?).await?;
    let cluster = client.cluster().await?;
    client.close().await;
    let is_member = |name: &str| cluster.members.iter().any(|member| member.name.as_str() == name);
    let non_members =
        layout.nodes.iter().filter(|plan| !is_member(&plan.name) && !removed.contains(&plan.name));
    let joins: Vec<ChangeRequest> =
        non_members.map(|plan| ChangeRequest::Join(HostPort::from(plan.quic))).collect();
    if !joins.is_empty() {
        change(layout, &joins, false, true).await?;
    }
    Ok(())
}

/// The nodes that report that they were removed from the cluster.
async fn removed(layout: &Layout) -> Vec<String> {
    let mut removed = Vec::new();
    for plan in &layout.nodes {
        if let Ok((_, page)) = http::get(plan.http, "/ready").await
            && let Ok(page) = serde_json::from_str::<serde_json::Value>(&page)
            && page.get("reason").is_some_and(|reason| reason == runtime::REMOVED_REASON)
        {
            removed.push(plan.name.clone());
        }
    }
    removed
}

/// Waits until the running `dev` has stopped these nodes and deleted their directories.
async fn wait_for_removal(layout: &Layout, names: impl Iterator<Item = &String> + Clone) -> Result<()> {
    let deadline = Instant::now() + 2 * STOP_TIMEOUT;
    while names.clone().any(|name| layout.dir.join(name).exists()) {
        if Instant::now() > deadline {
            bail!("the removed nodes were not stopped; is the other `anser dev` still running?");
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

fn print_result(layout: &Layout, moved: &RebalanceJson, json: bool) -> Result<()> {
    let names: Vec<&str> = layout.nodes.iter().map(|plan| plan.name.as_str()).collect();
    if json {
        return Ok(output::json(
            &serde_json::json!({ "nodes": names, "moved": moved.moved, "seconds": moved.seconds }),
        )?);
    }
    let line = format!(
        "the cluster now has {} nodes: {}; moved {} partition replicas in {:.1} s",
        names.len(),
        names.join(", "),
        moved.moved,
        moved.seconds
    );
    Ok(output::line(&line)?)
}
