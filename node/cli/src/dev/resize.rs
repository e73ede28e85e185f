//! Resizes a running development cluster: `anser dev --nodes K` while another `dev` is running.
//!
//! This process updates `dev.json` and changes the membership. The running `dev` starts and stops the
//! processes.
//!
//! Invariant: a node is stopped only after it has handed over all its data. An interrupted resize is
//! completed by the next resize or the next start.

use super::layout::Layout;
use super::marker::{Marker, Place, Shape, reshaped};
use super::{DevArgs, LOOK_EVERY, STOP_WITHIN, ports};
use crate::cluster::change::Wish;
use crate::cluster::rebalance::{self, MovedJson};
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
    let there = Marker::read(&dir)?.context("the cluster is still starting; try again once it is ready")?;
    let shape =
        Shape { dcs: args.dcs.unwrap_or(there.shape.dcs), nodes: args.nodes.unwrap_or(there.shape.nodes) };
    let layout = Layout::of(dir.clone(), there);
    let removed = removed(&layout).await;
    let stays = |place: &&Place| !removed.contains(&place.name);
    let staying: Vec<Place> = layout.marker.places.iter().filter(stays).cloned().collect();
    let (come, go) = reshaped(&staying, shape)?;
    let grown = with(&layout, |places| places.extend(come.clone()));
    let is_new = |name: &String| come.iter().any(|place| place.name == *name);
    let new: Vec<_> = grown.nodes.iter().filter(|plan| is_new(&plan.name)).cloned().collect();
    ports::are_free(&new).await?;
    grown.write_files()?;
    grown.marker.write(&dir)?;
    let joins = new.iter().map(|plan| Wish::Join(HostPort::from(plan.quic)));
    let leaves = go.iter().map(|place| NodeName::new(&place.name).map(Wish::Remove));
    let wishes = joins.map(Ok).chain(leaves).collect::<Result<Vec<Wish>, _>>()?;
    let changed = change(&layout, &wishes, args.fewer_replicas, false).await;
    let gone = |place: &Place| {
        let leaves = changed.is_ok() && go.iter().any(|one| one.name == place.name);
        leaves || removed.contains(&place.name) || changed.is_err() && is_new(&place.name)
    };
    let mut settled = with(&grown, |places| places.retain(|place| !gone(place)));
    if changed.is_ok() {
        settled.marker.shape = shape;
    }
    settled.write_files()?;
    settled.marker.write(&dir)?;
    let moved = changed?;
    wait_for_end(&settled, go.iter().map(|place| &place.name)).await?;
    tell(&settled, &moved, args.json)
}

/// A copy of the layout with an altered list of nodes.
fn with(layout: &Layout, alter: impl FnOnce(&mut Vec<Place>)) -> Layout {
    let mut marker = Marker { is_reshaped: true, ..layout.marker.clone() };
    alter(&mut marker.places);
    Layout::of(layout.dir.clone(), marker)
}

async fn change(layout: &Layout, wishes: &[Wish], fewer_replicas: bool, no_wait: bool) -> Result<MovedJson> {
    let profile = HostProfile::from_file(layout.operator_profile())?;
    let client = Client::connect_to_hosts(profile.clone()).await?;
    let done = rebalance::change(&client, &profile, wishes, fewer_replicas, no_wait, PauseArgs::SKIP).await;
    client.close().await;
    Ok(done?)
}

/// Completes an interrupted resize without decommissioning any node: joins new nodes, and drops those that
/// were already removed.
pub(super) async fn complete(layout: &Layout) -> Result<()> {
    let removed = removed(layout).await;
    if !removed.is_empty() {
        with(layout, |places| places.retain(|place| !removed.contains(&place.name)))
            .marker
            .write(&layout.dir)?;
    }
    let client = Client::connect_to_hosts(HostProfile::from_file(layout.client_profile())?).await?;
    let cluster = client.cluster().await?;
    client.close().await;
    let is_member = |name: &str| cluster.members.iter().any(|member| member.name.as_str() == name);
    let strangers =
        layout.nodes.iter().filter(|plan| !is_member(&plan.name) && !removed.contains(&plan.name));
    let joins: Vec<Wish> = strangers.map(|plan| Wish::Join(HostPort::from(plan.quic))).collect();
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
            && page.get("reason").is_some_and(|reason| reason == runtime::REMOVED)
        {
            removed.push(plan.name.clone());
        }
    }
    removed
}

/// Waits until the running `dev` has stopped these nodes and deleted their directories.
async fn wait_for_end(layout: &Layout, names: impl Iterator<Item = &String> + Clone) -> Result<()> {
    let deadline = Instant::now() + 2 * STOP_WITHIN;
    while names.clone().any(|name| layout.dir.join(name).exists()) {
        if Instant::now() > deadline {
            bail!("the removed nodes were not stopped; is the other `anser dev` still running?");
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
    Ok(())
}

fn tell(layout: &Layout, moved: &MovedJson, json: bool) -> Result<()> {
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
