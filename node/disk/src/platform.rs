//! The calls that only Linux has, and their fallbacks for development on other systems.
//!
//! Invariant: both modules have the same items, and the tests run the fallbacks on Linux too.

#[cfg(target_os = "linux")]
mod linux;
#[cfg(any(test, not(target_os = "linux")))]
mod portable;
#[cfg(test)]
mod tests;

#[cfg(target_os = "linux")]
pub(crate) use linux::*;
#[cfg(not(target_os = "linux"))]
pub(crate) use portable::*;
