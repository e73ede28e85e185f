//! The entry point of `cargo overload`.

use clap::Parser;
use std::process::ExitCode;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    anser_sim::overload::run(&anser_sim::overload::OverloadArgs::parse())
}
