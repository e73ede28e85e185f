//! A map by node ID, for the tables that every request consults.

use anser_model::NodeId;
use foldhash::fast::FixedState;
use hashbrown::HashMap;

/// Its keys are members of the ring, so a fixed seed is safe. No decision may depend on its order, which
/// differs between platforms.
pub(crate) type NodeMap<T> = HashMap<NodeId, T, FixedState>;
