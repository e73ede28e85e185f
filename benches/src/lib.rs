//! The parts that several benchmarks share. `benches/methods.md` lists the benchmarks.

pub mod cpu;
pub mod link;
pub mod load;
pub mod mode;
pub mod namespace;
pub mod servers;
