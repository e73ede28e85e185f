//! The requests that read or change the values of keys.

use anser_model::Key;
use anser_model::operation::Command;
use anser_resp::{Action, Combine, Compound, Pop, Render};

/// A request on keys, inside a block or a script. It never blocks.
#[derive(Clone, Debug, PartialEq)]
pub enum Step {
    /// See [`Action::Key`].
    Key {
        /// The key.
        key: Key,
        /// The command.
        command: Command,
        /// Turns the command's reply into the request's.
        render: Render,
    },
    /// See [`Action::Keys`].
    Keys {
        /// At least one command.
        parts: Vec<(Key, Command)>,
        /// Turns the commands' replies into the request's.
        combine: Combine,
    },
    /// See [`Action::Pop`].
    Pop(Pop),
    /// See [`Action::Compound`].
    Compound(Compound),
}

impl Step {
    /// The keys that the step may use. They may repeat.
    pub fn keys(&self) -> Vec<&Key> {
        match self {
            Step::Key { key, .. } => vec![key],
            Step::Keys { parts, .. } => parts.iter().map(|(key, _)| key).collect(),
            Step::Pop(pop) => pop.keys.iter().collect(),
            Step::Compound(compound) => compound.keys(),
        }
    }
}

impl TryFrom<Action> for Step {
    /// Any other action is returned.
    type Error = Action;

    fn try_from(action: Action) -> Result<Step, Action> {
        match action {
            Action::Key { key, command, render } => Ok(Step::Key { key, command, render }),
            Action::Keys { parts, combine } => Ok(Step::Keys { parts, combine }),
            Action::Pop(pop) => Ok(Step::Pop(pop)),
            Action::Compound { compound, .. } => Ok(Step::Compound(compound)),
            other => Err(other),
        }
    }
}
