//! The files of `anser backup`: their destination, their base, and their retention.

pub(crate) mod base;
pub(crate) mod dependencies;
pub(crate) mod destination;
pub(crate) mod difference;
pub(crate) mod partial;
pub(crate) mod retention;
pub(crate) mod series;
