//! Sets up the log of a server process, which goes to stderr.

use crate::config::LogFormat;
use anyhow::{Context, Result, anyhow};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::prelude::*;

/// Starts logging. `level` is a level, or a filter such as `info,anser_quic=debug`.
pub fn start_log(level: &str, format: LogFormat) -> Result<()> {
    let to_stderr = tracing_subscriber::fmt::layer().with_writer(std::io::stderr).with_ansi(false);
    let layer = match format {
        LogFormat::Text => to_stderr.boxed(),
        LogFormat::Json => to_stderr.json().boxed(),
    };
    let started = tracing_subscriber::registry().with(layer.with_filter(parse_level(level)?)).try_init();
    started.map_err(|error| anyhow!("cannot initialize logging: {error}"))
}

pub(super) fn parse_level(level: &str) -> Result<Targets> {
    level.parse().with_context(|| {
        format!("[log] level: {level:?} is not a level or a filter such as info,anser_quic=debug")
    })
}
