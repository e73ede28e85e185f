//! The entry point of `cargo sim`. See the crate's README.

use clap::Parser;
use std::process::ExitCode;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    anser_sim::runner::run(&anser_sim::args::SimArgs::parse())
}
