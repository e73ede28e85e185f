//! Describes this build: the text of `anser --version`, and whether it is optimized.

use crate::output;
use anser_node::disk::FORMAT;
use anser_proto::Version;
use std::sync::LazyLock;

/// The Git commit of this build; `unknown` outside a checkout.
pub const COMMIT: &str = env!("ANSER_COMMIT");
/// The release number, as printed by `-V`.
pub const SHORT: &str = env!("CARGO_PKG_VERSION");

/// The release number, commit, newest protocol version and data format.
pub fn long() -> &'static str {
    static LONG: LazyLock<String> = LazyLock::new(|| {
        format!("{SHORT}\ncommit {COMMIT}\nprotocol {}\ndata format {FORMAT}", Version::NEWEST)
    });
    LONG.as_str()
}

/// Prints a note if the speed of this build would mislead.
pub fn note_if_unoptimized() {
    // Not `debug_assertions`, since the dev profile turns them off.
    if matches!(env!("ANSER_OPT_LEVEL"), "0") {
        output::note(
            "note: this build is unoptimized; to measure performance, run `cargo build --release` and use \
             target/release/anser",
        );
    }
}
