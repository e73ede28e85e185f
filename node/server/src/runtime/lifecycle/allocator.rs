//! Makes the allocator return freed memory sooner on a node with a small memory target.
//!
//! mimalloc keeps freed pages for a second, in which a busy node frees tens of megabytes. A shorter delay
//! costs page faults, so larger nodes keep the default. Without `unsafe`, the delay can be set only in the
//! environment, which mimalloc reads before `main`. The node therefore executes itself again.

use super::restart;
use std::io;
use std::path::Path;

const DELAY_VARIABLE: &str = "MIMALLOC_PURGE_DELAY";
const SHORT_DELAY_MS: &str = "10";
/// From this memory target, the default delay fits the budget.
const DEFAULT_DELAY_BYTES_MIN: u64 = 512 << 20;

/// Restarts the program with a shorter delay, if the target needs one and the environment sets none. Call it
/// before the node has any effect.
pub(super) fn fit_to(memory_bytes: u64, config_path: &Path) -> io::Result<()> {
    let is_needed = memory_bytes < DEFAULT_DELAY_BYTES_MIN && std::env::var_os(DELAY_VARIABLE).is_none();
    // A configuration from a pipe cannot be read again.
    if is_needed && config_path.is_file() {
        return Err(restart::with_variable(DELAY_VARIABLE, SHORT_DELAY_MS));
    }
    Ok(())
}
