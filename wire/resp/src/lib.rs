//! The Redis protocol: the codec and the command table.
