//! Commands that create, inspect and change a cluster: `init`, `join`, `repair` and `cluster ...`.

mod accept_loss;
mod blockers;
pub mod change;
pub mod init;
pub mod members;
mod new_node;
mod plan;
pub mod rebalance;
pub mod repair;
mod ring;
pub mod status;
