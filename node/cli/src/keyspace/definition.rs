//! A keyspace's definition as `anser keyspace` prints it: its properties and its mode.

use super::{MODES, choice_name};
use crate::cluster::explain;
use crate::failure::Failure;
use crate::output;
use anser_client::keyspaces::{ChangeError, Keyspace};
use anser_client::linearizable::Mode;
use anser_client::{Client, KeyspaceName};
use serde_json::Value;

/// The properties without effect in a linearizable keyspace. JSON keeps them, so that it has one shape.
const AVAILABLE_ONLY: [&str; 2] = ["blind", "conflicts"];

/// A keyspace and its mode.
#[derive(Clone, Debug)]
pub struct Definition {
    pub keyspace: Keyspace,
    pub mode: Mode,
}

impl Definition {
    /// Fetches all keyspaces.
    pub async fn all(client: &Client) -> Result<Vec<Definition>, Failure> {
        // In this order, a keyspace that is created in between is omitted and never shown with a wrong mode.
        let keyspaces = explain(client, client.keyspaces().await).await?;
        let linearizable = explain(client, client.linearizable_keyspaces().await).await?;
        let define = |keyspace: Keyspace| {
            let mode =
                if linearizable.contains(&keyspace.name) { Mode::Linearizable } else { Mode::Available };
            Definition { keyspace, mode }
        };
        Ok(keyspaces.into_iter().map(define).collect())
    }

    /// Fetches one keyspace.
    pub(super) async fn find(client: &Client, name: &KeyspaceName) -> Result<Definition, Failure> {
        let found = Definition::all(client).await?.into_iter().find(|one| one.keyspace.name == *name);
        found.ok_or_else(|| Failure::usage(ChangeError::UnknownKeyspace(name.clone())))
    }

    /// The definition as JSON. The fields are named after the options.
    pub fn document(&self) -> Value {
        let mut document = super::document(&self.keyspace);
        if let Value::Object(fields) = &mut document {
            fields.insert("mode".to_owned(), choice_name(&MODES, &self.mode).into());
        }
        document
    }

    /// The definition on one line.
    pub(super) fn summary(&self) -> String {
        let document = self.document();
        let applies = |name: &str| self.mode == Mode::Available || !AVAILABLE_ONLY.contains(&name);
        let pairs = document.as_object().into_iter().flatten();
        let pairs = pairs.filter(|(name, value)| *name != "name" && !value.is_null() && applies(name));
        let pairs = pairs.map(|(name, value)| match value {
            Value::String(text) => format!("{name}={text}"),
            Value::Object(counts) => {
                let counts: Vec<String> = counts.iter().map(|(dc, count)| format!("{dc}={count}")).collect();
                format!("{name}={}", counts.join(","))
            }
            other => format!("{name}={other}"),
        });
        format!("{}: {}", self.keyspace.name, pairs.collect::<Vec<_>>().join(" "))
    }

    pub(super) fn print(&self, json: bool) -> Result<(), Failure> {
        if json { output::json(&self.document()) } else { output::line(&self.summary()) }
    }
}
