//! Real clusters heal repeated and simultaneous faults without an operator.

pub mod bit_rot;
mod damaged_reads;
mod keys;
mod replacements;
mod second_faults;
