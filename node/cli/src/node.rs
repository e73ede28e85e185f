//! `anser node`: runs one node in the foreground, or checks its configuration. The server itself is the
//! `anser-node` crate.

mod machine;

use crate::{output, parse, version};
use anser_node::config::NodeConfig;
use anyhow::{Result, bail};
use machine::MachineArgs;
use std::path::PathBuf;

/// Arguments of `anser node`.
#[derive(Debug, clap::Args)]
#[command(override_usage = "\
anser node [--check] --config <CONFIG>
       anser node [OPTIONS] --token-file <FILE> --seeds <HOST:PORT,...> --dc <DC> --zone <ZONE>")]
#[command(after_help = "\
Examples:
  anser node --config /etc/anser/node.toml
  anser node --config /etc/anser/node.toml --check
  anser node --token-file /etc/anser/token --seeds anser.internal:7400 --dc dc1 --zone rack1

With --token-file, the node creates its key, gets its name and certificate from `anser certs serve`,
and renews the certificate by itself. It writes its configuration to DIR/node.toml, which is the
--config of `anser health` and `anser leave`.

Environment variables named ANSER_<SECTION>_<KEY> override the file, for example ANSER_LOG_LEVEL=debug.")]
pub struct NodeArgs {
    /// Path of the configuration file
    #[arg(long, value_parser = parse::path())]
    #[arg(required_unless_present = "token_file", conflicts_with = "MachineArgs")]
    config: Option<PathBuf>,
    /// Only check the configuration and the files that it names; start nothing and write nothing
    #[arg(long)]
    check: bool,
    /// Stop when standard input is closed, so that the node does not outlive its parent process
    #[arg(long, hide = true)]
    supervised: bool,
    #[command(flatten)]
    machine: Option<MachineArgs>,
}

impl NodeArgs {
    pub fn run(self) -> Result<()> {
        let path = match (self.config, self.machine) {
            (Some(path), _) if self.check => return check(&NodeConfig::load(&path)?),
            (Some(path), _) => path,
            (None, Some(machine)) if self.check => return check(&machine.config()?),
            (None, Some(machine)) => machine.write_config()?,
            (None, None) => bail!("give --config or --token-file"),
        };
        anser_node::runtime::run(&path, self.supervised, version::COMMIT)
    }
}

fn check(config: &NodeConfig) -> Result<()> {
    for warning in anser_node::runtime::check(config)? {
        output::note(&format!("warning: {}", anser_issuer::redact(&warning)));
    }
    Ok(output::line("the configuration is valid")?)
}
