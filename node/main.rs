//! The `anser` binary: everything it does is in the `anser-cli` crate.

/// A node's threads hand on what they allocate, and flushes and merges come in bursts.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    anser_cli::main()
}
