//! Runs one scenario, or seeds with the arguments of `cargo sim`, for `tests/mutations/run.py`.
//!
//! The first failure is printed as `check: details`, with exit status 1. Not `cargo sim` itself, since that
//! repeats a failing run to write its log.

use anser_sim::args::SimArgs;
use anser_sim::scenario::run_script;
use clap::Parser;
use std::process::ExitCode;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::io::Result<ExitCode> {
    let failure = match std::env::args().nth(1).filter(|argument| argument.ends_with(".txt")) {
        Some(path) => first_mismatch(&std::fs::read_to_string(path)?),
        None => first_violation(&SimArgs::parse()),
    };
    let Some(failure) = failure else { return Ok(ExitCode::SUCCESS) };
    println!("{failure}");
    Ok(ExitCode::FAILURE)
}

fn first_mismatch(script: &str) -> Option<String> {
    let run = run_script(script).into_iter().find(|run| run.actual != run.expected)?;
    let unexpected = run.actual.lines().find(|line| !run.expected.contains(line));
    Some(format!("output: line {}, `{}`: {}", run.line, run.command, unexpected.unwrap_or("missing lines")))
}

fn first_violation(command: &SimArgs) -> Option<String> {
    let violation = command.seeds().find_map(|seed| {
        command.profiles().find_map(|profile| anser_sim::run(seed, &profile, &command.options).violation)
    })?;
    Some(format!("{}: {}", violation.invariant, violation.message))
}
