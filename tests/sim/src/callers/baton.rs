//! Calls on a *baton*, which moves between two keys and leaves the other one deleted.
//!
//! No ledger is ever deleted, so only these calls find a key absent in both passes of their inspections
//! although it has existed in between.

use anser_evaluator::{Halt, Workspace};
use anser_model::Key;
use anser_model::types::operation::{Command, Condition, Expiry, KeyCommand, Reply, Value};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BatonCall {
    /// Only reads both keys.
    Count,
    /// Moves the baton to the other key, or creates it.
    Pass,
}

pub(super) fn keys() -> [Key; 2] {
    ["baton-0", "baton-1"].map(|name| Key::new(name).expect("a short key"))
}

impl BatonCall {
    /// Returns the number of keys that it has found with a baton.
    pub(super) fn run(self, workspace: &mut Workspace) -> Result<usize, Halt> {
        let [first, second] = keys();
        let is_at_first = exists(&first, workspace)?;
        let is_at_second = exists(&second, workspace)?;
        if self == BatonCall::Pass {
            let (from, to) = if is_at_first { (first, second) } else { (second, first) };
            let value = Value::Bytes("baton".into());
            workspace.execute(&from, Command::Delete { condition: Condition::None })?;
            workspace
                .execute(&to, Command::Put { value, expiry: Expiry::Never, condition: Condition::None })?;
        }
        Ok(usize::from(is_at_first) + usize::from(is_at_second))
    }
}

fn exists(key: &Key, workspace: &mut Workspace) -> Result<bool, Halt> {
    Ok(workspace.execute(key, Command::Key(KeyCommand::Observe))? != Reply::Observed(None))
}
