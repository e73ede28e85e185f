//! What changes of members have in common: they are made at once, then copies move while clients read and write. The command waits until all
//! are there, and may be ended before: they go on moving.

use super::change::{self, Wish};
use super::{blockers, new_node};
use crate::failure::{Failure, FailureKind};
use crate::output::json::Explained;
use crate::output::warnings::PauseArgs;
use crate::output::{self, progress};
use crate::{ClientArgs, keyspace};
use anser_client::ring::{MemberChange, Ring, Warning};
use anser_client::{Client, HostProfile, RingError};
use serde::Serialize;
use std::time::{Duration, Instant};

/// How often it is looked how many copies are left to move.
const LOOK: Duration = Duration::from_millis(250);
/// While no replica moves, the reason is looked up at this interval.
const DIAGNOSE_EVERY: Duration = Duration::from_secs(5);
/// After so long without a copy that moved, that is said.
const STILL: Duration = Duration::from_secs(20);
/// So long nobody need answer who could tell.
const SILENCE_MAX: Duration = Duration::from_secs(30);

/// Options of every such command.
#[derive(Debug, clap::Args)]
pub struct MovingArgs {
    /// Don't wait until the copies have moved
    #[arg(long)]
    no_wait: bool,
    /// Print a JSON document
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    pause: PauseArgs,
    #[command(flatten)]
    client: ClientArgs,
}

/// What came of it, with `--json`.
#[derive(Debug, Serialize)]
pub struct MovedJson {
    /// How many copies.
    pub moved: usize,
    /// How many still do.
    pub left: usize,
    /// So far.
    pub seconds: f64,
    /// The warnings that preceded the change.
    warnings: Vec<Explained<Warning>>,
}

impl MovingArgs {
    /// Has the members changed so; `name` is the command's.
    pub async fn run(self, name: &str, wishes: Vec<Wish>, fewer_replicas: bool) -> Result<(), Failure> {
        let change = async |client: &Client, profile: &HostProfile| {
            change(client, profile, &wishes, fewer_replicas, self.no_wait, self.pause).await
        };
        let done = self.client.as_operator(change).await.map_err(|failure| failure.at(name))?;
        if self.json {
            return output::json(&done);
        }
        let MovedJson { moved, left, seconds, .. } = done;
        output::line(&match (moved, left) {
            (0, 0) => "done; no copy had to move".to_owned(),
            (_, 0) => format!("{moved} copies of partitions moved in {seconds:.1} s"),
            (_, left) => format!("{left} copies of partitions are on their way: see anser cluster ring"),
        })
    }
}

/// Has the members changed so, and waits until all copies are where they shall be.
pub async fn change(
    client: &Client,
    profile: &HostProfile,
    wishes: &[Wish],
    fewer_replicas: bool,
    no_wait: bool,
    pause: PauseArgs,
) -> Result<MovedJson, Failure> {
    let planned = match client.ring().await {
        Ok(planned) => planned,
        Err(error) => return Err(keyspace::failure(client, error).await),
    };
    let mut cluster = client.cluster().await?;
    let (changes, newcomers) = change::resolve(profile, &cluster, wishes).await?;
    // A change that is refused here is refused by the cluster too, which may have a more fundamental reason to report.
    let warnings = planned.warnings(&changes, fewer_replicas).unwrap_or_default();
    pause.warn(&warnings).await;
    if pause.pauses() && !warnings.is_empty() {
        // A dead node may have returned during the pause.
        change::check_removals(&client.cluster().await?, &changes)?;
    }
    // A replacement may have the address of the dead node, and must not be introduced to it.
    cluster.members.retain(|member| !changes.contains(&(member.name.clone(), MemberChange::RemoveDead)));
    let begun = Instant::now();
    if !changes.is_empty()
        && let Err(error) = client.change_members(&planned, changes, fewer_replicas).await
    {
        return Err(keyspace::failure(client, error).await);
    }
    for newcomer in &newcomers {
        newcomer.introduce(&cluster).await?;
    }
    let follower = new_node::client_including(profile, &newcomers).await;
    let client = follower.as_ref().unwrap_or(client);
    let all = ring(client).await?.moving();
    let left = if no_wait { all } else { wait(client, all).await? };
    if let Some(follower) = follower {
        follower.close().await;
    }
    let seconds = begun.elapsed().as_secs_f64();
    Ok(MovedJson { moved: all - left.min(all), left, seconds, warnings: Explained::all(&warnings) })
}

/// The ring, from whoever answers.
async fn ring(client: &Client) -> Result<Ring, Failure> {
    let begun = Instant::now();
    loop {
        match client.ring().await {
            Ok(ring) => return Ok(ring),
            Err(RingError::Unreachable) if begun.elapsed() < SILENCE_MAX => tokio::time::sleep(LOOK).await,
            Err(error) => {
                let line = format!("{error}; the change is made, and copies move without this command");
                return Err(Failure::new(FailureKind::Unreachable, line));
            }
        }
    }
}

/// Waits until no copy is left to move, and who was to leave has left.
async fn wait(client: &Client, all: usize) -> Result<usize, Failure> {
    let bar = progress::bar("moving", Some(u64::try_from(all).unwrap_or(u64::MAX)), false);
    let (mut last, mut moved_at, mut checked_at) = (all, Instant::now(), Instant::now());
    let mut reported = Vec::new();
    loop {
        let now = ring(client).await?;
        bar.set_position(u64::try_from(all.saturating_sub(now.moving())).unwrap_or(u64::MAX));
        if now.is_settled() {
            bar.finish_and_clear();
            return Ok(0);
        }
        if now.moving() != last {
            (last, moved_at, checked_at) = (now.moving(), Instant::now(), Instant::now());
        } else if checked_at.elapsed() > DIAGNOSE_EVERY {
            let reasons = stall_reasons(client, &now, moved_at.elapsed()).await;
            if !reasons.is_empty() && reasons != reported {
                bar.suspend(|| output::note(&reasons.join("\n")));
                reported = reasons;
            }
            checked_at = Instant::now();
        }
        tokio::time::sleep(LOOK).await;
    }
}

/// The lines to print when no replica has moved for `stalled`.
async fn stall_reasons(client: &Client, ring: &Ring, stalled: Duration) -> Vec<String> {
    let mut reasons = match client.cluster().await {
        Ok(cluster) => blockers::diagnose(client, &cluster, ring).await,
        Err(_) => Vec::new(),
    };
    if !reasons.is_empty() {
        reasons.push("still waiting; Ctrl-C ends this command, and the change stays in effect".to_owned());
    } else if stalled > STILL {
        reasons.push(format!("no replica has moved for {} s: see `anser cluster status`", STILL.as_secs()));
    }
    reasons
}
