//! The text of `anser --version`.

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
