//! The parts that several benchmarks share. `benches/README.md` has the methods and the results.

pub mod commit_log;
pub mod cpu;
pub mod disk;
pub mod load;
pub mod mode;
pub mod servers;
