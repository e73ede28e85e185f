//! `anser node`, from its configuration to the reason why it ends.

use super::node::Node;
use super::restart;
use super::signals;
use crate::config::{Config, LogFormat};
use crate::disk;
use anser_host::runtime::System;
use anyhow::{Context, Result, anyhow, bail};
use std::path::Path;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::prelude::*;

/// Runs a node until it receives a stop signal or, if `supervised`, until standard input is closed.
pub fn run(config_path: &Path, supervised: bool) -> Result<()> {
    let config = Config::load(config_path)?;
    start_log(&config)?;
    config.strays.iter().for_each(|stray| tracing::warn!("{stray}"));
    let data_dir = config.data_dir.clone();
    match System::new().block_on(serve(config, supervised))? {
        Ended::Told => Ok(()),
        Ended::DirectoryIsOld => {
            let aside = disk::set_aside(&data_dir)?;
            tracing::error!(
                "the data folder was an older copy of itself, as other members remember; it is {} now, and an empty one takes \
                 its place and is refilled",
                aside.display()
            );
            Err(restart::in_place()).context("starting anew with an empty data folder")
        }
        Ended::DiskFailed => bail!(
            "the store of {} has stopped (the log has the reason), and opens only at a new start; look at the disk if that fails",
            data_dir.display()
        ),
        Ended::Deaf => bail!(
            "the network's task has ended or was stuck, and this node heard nobody any more (the log has the reason, if the system \
             gave one); it opens its ports anew at the next start"
        ),
    }
}

/// Why a node stopped.
enum Ended {
    /// Somebody said so.
    Told,
    /// Its data folder is an old copy.
    DirectoryIsOld,
    /// It hears nobody any more: the system refuses to read from a socket. Whoever supervises the node starts it.
    Deaf,
    /// Its disk refused something. What is on it is known only once it is read anew: whoever supervises the node starts it.
    DiskFailed,
}

fn start_log(config: &Config) -> Result<()> {
    let filter: Targets = config.log_level.parse().with_context(|| {
        format!("[log] level: {:?} is no level, nor a list such as info,anser_quic=debug", config.log_level)
    })?;
    let to_stderr = tracing_subscriber::fmt::layer().with_writer(std::io::stderr).with_ansi(false);
    let started = match config.log_format {
        LogFormat::Text => tracing_subscriber::registry().with(to_stderr.with_filter(filter)).try_init(),
        LogFormat::Json => {
            tracing_subscriber::registry().with(to_stderr.json().with_filter(filter)).try_init()
        }
    };
    started.map_err(|error| anyhow!("the log can't be started: {error}"))
}

async fn serve(config: Config, supervised: bool) -> Result<Ended> {
    // Listening for signals comes first: one that arrives during the start ends it in order.
    let told_to_stop = signals::stop(supervised)?;
    tokio::task::spawn_local(signals::outlast()?);
    let node = Node::start(config).await?;
    let (disk, network) = (node.disk.handle(), node.network.handle());
    let ended = tokio::select! {
        () = told_to_stop => Ended::Told,
        () = disk.failed() => Ended::DiskFailed,
        () = network.deaf() => Ended::Deaf,
        () = node.switchboard.peers().directory_is_replaceable() => Ended::DirectoryIsOld,
    };
    tracing::info!("stopping");
    node.stop().await?;
    tracing::info!("stopped");
    Ok(ended)
}
