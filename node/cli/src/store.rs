//! `anser store`: offline inspection and salvage of a stopped node's data directory.
//!
//! Deliberately absent: repair. A node rebuilds corrupt data from the other replicas.

mod check;
mod stat;
mod survey;

use crate::backup::salvage::SalvageArgs;
use crate::failure::Failure;
use crate::parse;

use std::path::PathBuf;

/// Subcommands of `anser store`.
#[derive(Debug, clap::Subcommand)]
pub enum StoreCommand {
    /// Verify all checksums in a data directory
    Check(check::CheckArgs),
    /// List the SSTables, value tables, commit log segments and largest partitions in a data directory
    Stat(stat::StatArgs),
    /// Write everything that can be read in a data directory as a backup
    Salvage(SalvageArgs),
}

/// Arguments common to the `store` commands.
#[derive(Clone, Debug, clap::Args)]
pub struct DirectoryArgs {
    /// Data directory ([node] data_dir in the configuration)
    #[arg(value_parser = parse::path())]
    dir: PathBuf,
    /// Directory for the temporary copy of the store [default: next to DIR]
    #[arg(long, value_name = "FOLDER", value_parser = parse::path())]
    scratch: Option<PathBuf>,
    /// Print the result as JSON
    #[arg(long)]
    json: bool,
}

impl StoreCommand {
    pub async fn run(self) -> Result<(), Failure> {
        survey::silence_panics_of_other_threads();
        match self {
            StoreCommand::Check(args) => args.run().await,
            StoreCommand::Stat(args) => args.run().await,
            StoreCommand::Salvage(args) => args.run().await,
        }
    }
}
