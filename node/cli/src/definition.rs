//! A keyspace's definition as commands print it: its properties and its mode.

use crate::failure::Failure;
use crate::output;
use crate::ring_error::explain;
use anser_client::keyspaces::{
    Blind, ChangeError, Compression, Conflicts, Durability, Keyspace, Properties, QuorumKind, Replicas,
};
use anser_client::linearizable::Mode;
use anser_client::ring::Ring;
use anser_client::{Client, KeyspaceName, RingError};
use anser_model::ring::KeyspaceOptions;
use anser_node::duration;
use serde_json::{Value, json};
use std::time::Duration;

/// The names of each property's values, for parsing and printing. The default comes first.
pub const MODES: [(&str, Mode); 2] = [("available", Mode::Available), ("linearizable", Mode::Linearizable)];
pub const QUORUMS: [(&str, QuorumKind); 2] = [("sloppy", QuorumKind::Sloppy), ("strict", QuorumKind::Strict)];
pub const CONFLICTS: [(&str, Conflicts); 2] =
    [("siblings", Conflicts::Siblings), ("last_write_wins", Conflicts::LastWriteWins)];
pub const DURABILITIES: [(&str, Durability); 2] =
    [("fsync", Durability::Fsync), ("interval", Durability::Interval)];
pub const COMPRESSIONS: [(&str, Compression); 2] = [("lz4", Compression::Lz4), ("off", Compression::Off)];
pub const BLINDS: [(&str, Blind); 3] =
    [("supersede", Blind::Supersede), ("sibling", Blind::Sibling), ("reject", Blind::Reject)];

/// The properties without effect in a linearizable keyspace. JSON keeps them, so that it has one shape.
const AVAILABLE_ONLY: [&str; 2] = ["blind", "conflicts"];

/// A keyspace, its mode, its grouping, its feed and its options.
#[derive(Clone, Debug)]
pub struct KeyspaceSpec {
    pub keyspace: Keyspace,
    pub mode: Mode,
    pub is_grouped: bool,
    /// The retention of the change feed, if there is one.
    pub feed: Option<Duration>,
    pub options: KeyspaceOptions,
}

impl KeyspaceSpec {
    /// A keyspace without groups, a feed or options.
    pub fn plain(keyspace: Keyspace, mode: Mode) -> KeyspaceSpec {
        KeyspaceSpec { keyspace, mode, is_grouped: false, feed: None, options: KeyspaceOptions::default() }
    }

    /// Fetches all keyspaces.
    pub async fn all(client: &Client) -> Result<Vec<KeyspaceSpec>, Failure> {
        Ok(KeyspaceSpec::all_in(&explain(client, client.ring().await).await?))
    }

    /// All keyspaces of a ring.
    pub fn all_in(ring: &Ring) -> Vec<KeyspaceSpec> {
        let define = |(keyspace, mode): (Keyspace, Mode)| KeyspaceSpec {
            is_grouped: ring.is_grouped(&keyspace.name),
            feed: ring.feed_retention(&keyspace.name),
            options: ring.keyspace_options(&keyspace.name).into_iter().collect(),
            keyspace,
            mode,
        };
        ring.keyspaces().into_iter().map(define).collect()
    }

    /// Fetches one keyspace.
    pub async fn find(client: &Client, name: &KeyspaceName) -> Result<KeyspaceSpec, Failure> {
        let found = KeyspaceSpec::all(client).await?.into_iter().find(|one| one.keyspace.name == *name);
        found.ok_or_else(|| Failure::usage(ChangeError::UnknownKeyspace(name.clone())))
    }

    /// The definition as JSON. The fields are named after the options.
    pub fn document(&self) -> Value {
        let mut document = document(&self.keyspace);
        if let Value::Object(fields) = &mut document {
            fields.insert("mode".to_owned(), choice_name(&MODES, &self.mode).into());
            fields.insert("grouped".to_owned(), self.is_grouped.into());
            fields.insert("feed".to_owned(), json!(self.feed.map(duration::format)));
            for option in self.options.with_defaults() {
                fields.insert(option.name().to_owned(), option.value().into());
            }
        }
        document
    }

    /// The definition on one line, without the options that have their defaults.
    pub fn summary(&self) -> String {
        let mut document = self.document();
        if let Value::Object(fields) = &mut document {
            for option in self.options.with_defaults().filter(|option| option.is_default()) {
                fields.remove(option.name());
            }
        }
        let applies = |name: &str| self.mode == Mode::Available || !AVAILABLE_ONLY.contains(&name);
        let pairs = document.as_object().into_iter().flatten();
        let pairs = pairs
            .filter(|(name, value)| *name != "name" && !value.is_null() && **value != false && applies(name));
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

    pub fn print(&self, json: bool) -> Result<(), Failure> {
        if json { output::json(&self.document()) } else { output::line(&self.summary()) }
    }
}

/// Creates a keyspace of any kind.
pub async fn create(
    client: &Client,
    name: &KeyspaceName,
    mode: Mode,
    is_grouped: bool,
    properties: Properties,
) -> Result<(), RingError> {
    match mode {
        _ if is_grouped => client.create_grouped_keyspace(name, mode, properties).await,
        Mode::Linearizable => client.create_linearizable_keyspace(name, properties).await,
        _ => client.create_keyspace(name, properties).await,
    }
}

/// A keyspace's name and properties as JSON. The fields are named after the options.
pub fn document(keyspace: &Keyspace) -> Value {
    let replicas = match &keyspace.replicas {
        Replicas::PerDc(count) => json!(count),
        Replicas::Table(counts) => counts.iter().map(|(dc, count)| (dc.to_string(), json!(count))).collect(),
    };
    json!({
        "name": keyspace.name.as_str(),
        "replicas": replicas,
        "read": keyspace.read.to_string(),
        "write": keyspace.write.to_string(),
        "quorum": choice_name(&QUORUMS, &keyspace.quorum),
        "conflicts": choice_name(&CONFLICTS, &keyspace.conflicts),
        "durability": choice_name(&DURABILITIES, &keyspace.durability),
        "blind": choice_name(&BLINDS, &keyspace.blind),
        "compression": choice_name(&COMPRESSIONS, &keyspace.compression),
        "ttl": keyspace.ttl_ms.map(|ms| duration::format(Duration::from_millis(ms))),
    })
}

fn choice_name<'a, T: PartialEq>(table: &[(&'a str, T)], value: &T) -> &'a str {
    table.iter().find(|(_, one)| one == value).map_or("", |(name, _)| *name)
}
