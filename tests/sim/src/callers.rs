//! The gateways' side of scripts and moves: each node's process runs the product's queues and batches, as
//! tasks that the simulator polls in virtual time. It also serves the [`workers`] of job queues.
//!
//! Deliberately absent: Lua and the Redis protocol. A [`program`] stands for a script, and may run the
//! commands of a [`script`].

mod baton;
mod process;
mod program;
mod requests;
mod script;
mod stalls;
mod workers;

pub(crate) use baton::BatonCall;
pub(crate) use process::Process;
pub(crate) use program::CallProgram;

use crate::oracle::ledgers::{CallHistory, Ledgers};
use crate::rng::SimRng;
use anser_model::KeyspaceName;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

/// The processes that run calls, and the record of those calls.
pub(crate) struct Callers {
    /// The keyspace of the ledgers, the streams or the job queues; `None` in a profile without calls.
    pub keyspace: Option<KeyspaceName>,
    /// By node.
    pub processes: BTreeMap<usize, Process>,
    pub record: Rc<RefCell<Record>>,
    pub rng: SimRng,
}

/// The results of all processes.
#[derive(Default)]
pub(crate) struct Record {
    /// By the number of the call.
    pub calls: Vec<CallHistory>,
    /// The final ledgers, once they have been read.
    pub ledgers: Option<Ledgers>,
}

impl Callers {
    pub fn new(seed: u64) -> Callers {
        Callers {
            keyspace: None,
            processes: BTreeMap::new(),
            record: Rc::default(),
            rng: SimRng::new(seed, "callers"),
        }
    }
}
