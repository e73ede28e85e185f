//! The requests that read or change the values of keys.

use anser_model::Key;
use anser_model::types::operation::Command;
use anser_resp::{Action, Combine, Compound, Pop, Render, StreamRead};

/// A request on keys, inside a block or a script. It never blocks.
#[derive(Clone, Debug, PartialEq)]
pub enum KeyStep {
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
    Pop(Box<Pop>),
    /// See [`Action::StreamRead`].
    StreamRead(Box<StreamRead>),
    /// See [`Action::Compound`].
    Compound(Compound),
}

impl KeyStep {
    /// The keys that the step may use. They may repeat.
    pub fn keys(&self) -> Vec<&Key> {
        match self {
            KeyStep::Key { key, .. } => vec![key],
            KeyStep::Keys { parts, .. } => parts.iter().map(|(key, _)| key).collect(),
            KeyStep::StreamRead(read) => read.parts.iter().map(|(key, _)| key).collect(),
            KeyStep::Pop(pop) => pop.keys.iter().collect(),
            KeyStep::Compound(compound) => compound.keys(),
        }
    }
}

impl TryFrom<Action> for KeyStep {
    /// Any other action is returned.
    type Error = Action;

    fn try_from(action: Action) -> Result<KeyStep, Action> {
        match action {
            Action::Key { key, command, render } => Ok(KeyStep::Key { key, command, render }),
            Action::Keys { parts, combine } => Ok(KeyStep::Keys { parts, combine }),
            Action::StreamRead(read) => Ok(KeyStep::StreamRead(read)),
            Action::Pop(pop) => Ok(KeyStep::Pop(pop)),
            Action::Compound { compound, .. } => Ok(KeyStep::Compound(compound)),
            other => Err(other),
        }
    }
}
