//! The entry point of the `anser` binary. The commands are in the `anser-cli` crate.

/// mimalloc suits a node, whose threads free each other's allocations and whose flushes and compactions
/// allocate in bursts.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    anser_cli::main()
}
