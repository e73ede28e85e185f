//! `anser man`: renders the help of every command as a man page.

use crate::failure::Failure;
use crate::{parse, version};
use clap::Command;
use clap::builder::Resettable;
use clap_mangen::Man;
use clap_mangen::roff::{Roff, roman};
use std::path::{Path, PathBuf};
use std::{fs, io};

/// Arguments of `anser man`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Example:
  anser man ~/.local/share/man/man1")]
pub struct ManArgs {
    /// Directory for the pages; it is created if necessary
    #[arg(value_name = "DIR", value_parser = parse::path())]
    directory: PathBuf,
}

impl ManArgs {
    pub fn run(self, root: Command) -> Result<(), Failure> {
        let mut root = root.disable_help_subcommand(true);
        root.build();
        let written = fs::create_dir_all(&self.directory).and_then(|()| write_pages(&root, &self.directory));
        written
            .map_err(|error| Failure::usage(format!("cannot write to {}: {error}", self.directory.display())))
    }
}

/// Writes the pages of a command and of its subcommands.
fn write_pages(command: &Command, directory: &Path) -> io::Result<()> {
    let man = Man::new(command.clone().after_help(Resettable::Reset));
    let man = man.source(format!("Anser {}", version::SHORT));
    let mut page = Vec::new();
    man.render(&mut page)?;
    // The generator would join the lines of the examples into one paragraph.
    if let Some(notes) = command.get_after_help() {
        let mut section = Roff::new();
        section.control("SH", ["NOTES"]).control("nf", []);
        for line in notes.to_string().lines() {
            section.text([roman(line)]);
        }
        section.control("fi", []).to_writer(&mut page)?;
    }
    fs::write(directory.join(man.get_filename()), page)?;
    let mut visible = command.get_subcommands().filter(|subcommand| !subcommand.is_hide_set());
    visible.try_for_each(|subcommand| write_pages(subcommand, directory))
}
