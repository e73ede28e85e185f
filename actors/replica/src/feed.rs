//! The replica's side of change feeds: it answers [`polls`], and reads [`changes`] with listings and
//! [`lookups`].

pub(crate) mod changes;
pub(crate) mod lookups;
pub(crate) mod polls;
