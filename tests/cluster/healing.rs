//! Real clusters heal repeated and simultaneous faults without an operator.

pub mod bit_rot;
mod keys;
mod replacements;
mod second_faults;
