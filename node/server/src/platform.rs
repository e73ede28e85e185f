//! The calls that only Linux has, and their fallbacks for development on other systems.
//!
//! Invariant: `linux` and `portable` have the same items, and the tests run the fallbacks on Linux too.

mod cgroups;
mod cpu;
#[cfg(target_os = "linux")]
mod linux;
mod memory;
mod mounts;
#[cfg(any(test, not(target_os = "linux")))]
mod portable;
#[cfg(test)]
mod tests;

pub(crate) use cpu::cpu_counters;
#[cfg(target_os = "linux")]
pub use linux::*;
pub(crate) use memory::available_memory_bytes;
pub(crate) use mounts::is_mount_point;
#[cfg(not(target_os = "linux"))]
pub use portable::*;
