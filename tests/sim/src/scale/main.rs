//! The entry point of `cargo scale`. See `deploy/docs/sizing.md`.

use clap::Parser;
use std::process::ExitCode;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    anser_sim::scale::run(&anser_sim::scale::Command::parse())
}
