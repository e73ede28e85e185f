//! The entry point of `cargo scale`. `../scale.rs` describes the method.

use clap::Parser;
use std::process::ExitCode;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    anser_sim::scale::run(&anser_sim::scale::ScaleArgs::parse())
}
