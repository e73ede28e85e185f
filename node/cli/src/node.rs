//! `anser node`: runs one node in the foreground. The server itself is the `anser-node` crate.

use crate::{parse, version};
use std::path::PathBuf;

/// Arguments of `anser node`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Example:
  anser node --config /etc/anser/node.toml

Environment variables named ANSER_<SECTION>_<KEY> override the file, for example ANSER_LOG_LEVEL=debug.")]
pub struct NodeArgs {
    /// Path of the configuration file
    #[arg(long, value_parser = parse::path())]
    config: PathBuf,
    /// Stop when standard input is closed, so that the node does not outlive its parent process
    #[arg(long, hide = true)]
    supervised: bool,
}

impl NodeArgs {
    pub fn run(self) -> anyhow::Result<()> {
        anser_node::runtime::run(&self.config, self.supervised, version::COMMIT)
    }
}
