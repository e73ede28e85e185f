//! What only Linux offers, and the fallbacks that every cluster needs on other systems.
//!
//! `memory` and `resources` have none, so a test that calls them is ignored on other systems.

#[cfg(target_os = "linux")]
mod confined;
#[cfg(target_os = "linux")]
mod linux;
pub mod memory;
#[cfg(any(test, not(target_os = "linux")))]
mod portable;
pub(crate) mod resources;

#[cfg(not(target_os = "linux"))]
pub use portable::*;
#[cfg(target_os = "linux")]
pub use {confined::spawn_confined, linux::*};
