//! `anser keyspace`: creates, lists, alters and drops keyspaces.

mod list;
mod options;
mod replication;

use crate::cluster::failover_advice;
use crate::definition::{self, BLINDS, COMPRESSIONS, CONFLICTS, DURABILITIES, KeyspaceSpec, MODES, QUORUMS};
use crate::failure::Failure;
use crate::output::warnings::PauseArgs;
use crate::ring_error::explain;
use crate::{ClientArgs, output, parse};
use anser_client::keyspaces::{
    Blind, Compression, Conflicts, DcName, Durability, KeyspaceOption, Properties, QuorumKind, Replicas,
};
use anser_client::linearizable::Mode;
use anser_client::ring::Warning;
use anser_client::{Client, KeyspaceName, Level};
use anser_model::ring::Record;
use anser_node::duration;
use options::OptionArgs;
use replication::ReplicationArgs;
use serde_json::json;
use std::time::Duration;

/// Subcommands of `anser keyspace`.
#[derive(Debug, clap::Subcommand)]
pub enum KeyspaceCommand {
    /// Create a keyspace
    #[command(after_help = "\
Examples:
  anser keyspace create logs --replicas 2 --ttl 30d
  anser keyspace create accounts --quorum strict
  anser keyspace create counters --replicas dc1=3,dc2=2 --conflicts last_write_wins
  anser keyspace create bank --mode linearizable
  anser keyspace create events --grouped
  anser keyspace create sessions --set-order timestamp

Defaults: --mode available --replicas 3 --read quorum --write quorum --quorum sloppy
--conflicts siblings --durability fsync --blind supersede --ttl off --compression lz4 --feed off
--set-order executor --quota off

A linearizable keyspace takes only --replicas, --ttl, --compression, --feed, --quota and --grouped.
Each of its requests needs a majority of the key's replicas over all data centres.

Address a key in the keyspace logs as logs/KEY.")]
    Create {
        /// Keyspace name: 1 to 64 characters from a-z, 0-9, _ and -
        #[arg(value_parser = parse::keyspace)]
        name: KeyspaceName,
        /// Consistency model: available (tunable quorums), or linearizable (consensus per key, with
        /// conditional writes); it cannot be changed later
        #[arg(long, value_name = "MODE", value_parser = |text: &str| parse_choice(&MODES, text))]
        mode: Option<Mode>,
        /// Store the keys {GROUP}REST of each group together and in order, for `anser range`; it cannot be
        /// changed later
        #[arg(long)]
        grouped: bool,
        #[command(flatten)]
        properties: PropertyArgs,
        #[command(flatten)]
        client: ClientArgs,
    },
    /// List all keyspaces, with their sizes
    #[command(after_help = "\
Example:
  anser keyspace list --json | jq '.[] | {name, bytes}'

A size is an estimate of the bytes on disk, over all replicas. Recent writes count once the nodes
have flushed them from memory. `full` marks a keyspace that refuses writes, because it has reached
its quota or its margin on a node.")]
    List(ClientArgs),
    /// Show a keyspace's properties
    #[command(after_help = "Example:\n  anser keyspace show default")]
    Show {
        /// Keyspace name
        #[arg(value_parser = parse::keyspace)]
        name: KeyspaceName,
        #[command(flatten)]
        client: ClientArgs,
    },
    /// Change a keyspace's properties, except `conflicts`, `mode` and `grouped`
    #[command(after_help = "\
Examples:
  anser keyspace alter logs --ttl 7d --write all
  anser keyspace alter logs --feed 24h
  anser keyspace alter logs --quota 50GiB
  anser keyspace alter logs --replicas dc1=3,dc2=2 --plan
  anser keyspace alter logs --replicas dc2=3 --fewer-replicas

With --replicas, the replicas move while clients read and write. Ctrl-C ends only the waiting; repeat
the command to see the progress again.")]
    Alter {
        /// Keyspace name
        #[arg(value_parser = parse::keyspace)]
        name: KeyspaceName,
        /// Always refused, with the remedy
        #[arg(long, hide = true)]
        mode: Option<String>,
        /// Always refused, with the remedy
        #[arg(long, hide = true)]
        grouped: bool,
        #[command(flatten)]
        properties: PropertyArgs,
        #[command(flatten)]
        replication: ReplicationArgs,
        #[command(flatten)]
        client: ClientArgs,
    },
    /// Drop a keyspace and delete all its data
    #[command(after_help = "Example:\n  anser keyspace drop logs")]
    Drop {
        /// Keyspace name
        #[arg(value_parser = parse::keyspace)]
        name: KeyspaceName,
        #[command(flatten)]
        pause: PauseArgs,
        #[command(flatten)]
        client: ClientArgs,
    },
}

/// Keyspace properties as command-line options.
#[derive(Debug, clap::Args)]
pub struct PropertyArgs {
    /// Replication factor: one number for every data centre, or a list such as dc1=3,dc2=2
    #[arg(long, value_name = "N|DC=N,…", value_parser = replicas)]
    replicas: Option<Replicas>,
    /// Default consistency level of reads
    #[arg(long, value_name = "LEVEL", value_parser = any_level)]
    read: Option<Level>,
    /// Default consistency level of writes
    #[arg(long, value_name = "LEVEL", value_parser = any_level)]
    write: Option<Level>,
    /// Quorum mode: sloppy (fallback nodes substitute for unreachable replicas) or strict
    #[arg(long, value_name = "KIND", value_parser = |text: &str| parse_choice(&QUORUMS, text))]
    quorum: Option<QuorumKind>,
    /// Handling of concurrent writes: siblings (keep all) or last_write_wins
    #[arg(long, value_name = "WHAT", value_parser = |text: &str| parse_choice(&CONFLICTS, text))]
    conflicts: Option<Conflicts>,
    /// When a write is acknowledged: fsync (once on disk) or interval (from memory; on disk within a second)
    #[arg(long, value_name = "WHEN", value_parser = |text: &str| parse_choice(&DURABILITIES, text))]
    durability: Option<Durability>,
    /// Effect of a write without a context: supersede, sibling or reject
    #[arg(long, value_name = "WHAT", value_parser = |text: &str| parse_choice(&BLINDS, text))]
    blind: Option<Blind>,
    /// Default time to live of values, such as 30d, or off
    #[arg(long, value_name = "DURATION", value_parser = ttl)]
    ttl: Option<u64>,
    /// SSTable compression: lz4, or off for values that are already compressed
    #[arg(long, value_name = "HOW", value_parser = |text: &str| parse_choice(&COMPRESSIONS, text))]
    compression: Option<Compression>,
    /// Retention of the change feed, such as 24h, or off: how long a consumer of `anser feed` may pause
    #[arg(long, value_name = "DURATION", value_parser = feed_setting)]
    feed: Option<FeedSetting>,
    #[command(flatten)]
    options: OptionArgs,
}

/// The value of `--feed`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct FeedSetting {
    /// `None` turns the feed off.
    retention: Option<Duration>,
}

impl KeyspaceCommand {
    pub async fn run(self) -> Result<(), Failure> {
        match self {
            KeyspaceCommand::Create { name, mode, grouped, properties, client } => {
                let create = async |client: &Client, _: &_| {
                    create(client, &name, mode.unwrap_or(Mode::Available), grouped, properties).await
                };
                let created = client.run_as_operator(create).await;
                created.map_err(|failure| failure.at("keyspace create"))?.print(client.json)
            }
            KeyspaceCommand::Alter { mode: Some(_), .. } => Err(unalterable("mode")),
            KeyspaceCommand::Alter { grouped: true, .. } => Err(unalterable("grouped")),
            KeyspaceCommand::Alter { name, mode: None, grouped: false, properties, replication, client } => {
                let feed = properties.feed;
                let options = properties.options.given();
                let properties = Properties::from(properties);
                if properties == Properties::default() && feed.is_none() && options.is_empty() {
                    return Err(Failure::usage(
                        "keyspace alter: no property given; see `anser keyspace alter --help`",
                    ));
                }
                if properties.replicas.is_some() {
                    let other = feed.map(|_| "feed").or(options.first().map(|option| option.name()));
                    if let Some(other) = other {
                        let flag = other.replace('_', "-");
                        return Err(Failure::usage(format!(
                            "keyspace alter: change --{flag} and --replicas with separate commands"
                        )));
                    }
                    return replication.run(&client, &name, properties).await;
                }
                let alter =
                    async |client: &Client, _: &_| alter(client, &name, properties, &options, feed).await;
                let altered = client.run_as_operator(alter).await;
                altered.map_err(|failure| failure.at("keyspace alter"))?.print(client.json)
            }
            KeyspaceCommand::List(client) => list::run(&client).await,
            KeyspaceCommand::Show { name, client } => {
                let found = client.run(async |client| KeyspaceSpec::find(client, &name).await).await;
                found.map_err(|failure| failure.at("keyspace show"))?.print(client.json)
            }
            KeyspaceCommand::Drop { name, pause, client } => {
                let drop = async |client: &Client, _: &_| drop_keyspace(client, &name, pause).await;
                client.run_as_operator(drop).await.map_err(|failure| failure.at("keyspace drop"))?;
                if client.json {
                    return output::json(&json!({ "name": name.as_str(), "dropped": true }));
                }
                output::line(&format!("dropped keyspace {name}; its disk space is reclaimed within minutes"))
            }
        }
    }
}

fn unalterable(property: &str) -> Failure {
    Failure::usage(format!(
        "keyspace alter: `{property}` cannot be changed; create a new keyspace and copy the data into it with \
         `anser export` and `anser load`"
    ))
}

async fn create(
    client: &Client,
    name: &KeyspaceName,
    mode: Mode,
    is_grouped: bool,
    properties: PropertyArgs,
) -> Result<KeyspaceSpec, Failure> {
    let retention = properties.feed.and_then(|feed| feed.retention);
    // Defaults need no change, so they are accepted during an upgrade too.
    let mut options = properties.options.given();
    options.retain(|option| !option.is_default());
    if !options.is_empty() {
        options::check(client, name, mode, &options).await?;
    }
    explain(client, definition::create(client, name, mode, is_grouped, properties.into()).await).await?;
    if !options.is_empty() {
        let remedy = "the keyspace was created; set its options and any feed with `anser keyspace alter`";
        let result = explain(client, client.set_keyspace_options(name, &options).await).await;
        result.map_err(|failure| failure.and(remedy))?;
    }
    if retention.is_some() {
        let remedy = "the keyspace was created; add its feed with `anser keyspace alter --feed`";
        let result = explain(client, client.set_feed(name, retention).await).await;
        result.map_err(|failure| failure.and(remedy))?;
    }
    let created = KeyspaceSpec::find(client, name).await?;
    failover_advice::print_about(client, std::slice::from_ref(&created)).await;
    Ok(created)
}

async fn alter(
    client: &Client,
    name: &KeyspaceName,
    properties: Properties,
    options: &[KeyspaceOption],
    feed: Option<FeedSetting>,
) -> Result<KeyspaceSpec, Failure> {
    // The properties come first, since they are the more likely to be refused.
    let has_properties = properties != Properties::default();
    let has_options = !options.is_empty();
    if has_properties {
        if has_options {
            let mode = KeyspaceSpec::find(client, name).await?.mode;
            options::check(client, name, mode, options).await?;
        }
        explain(client, client.alter_keyspace(name, properties).await).await?;
    }
    if has_options {
        match explain(client, client.set_keyspace_options(name, options).await).await {
            Err(failure) if has_properties => {
                return Err(failure.and("some properties were changed; repeat the command"));
            }
            result => result?,
        }
    }
    if let Some(feed) = feed {
        match explain(client, client.set_feed(name, feed.retention).await).await {
            Err(failure) if has_properties || has_options => {
                return Err(failure.at("--feed").and("the other properties were changed"));
            }
            result => result?,
        }
    }
    KeyspaceSpec::find(client, name).await
}

async fn drop_keyspace(client: &Client, name: &KeyspaceName, pause: PauseArgs) -> Result<(), Failure> {
    // Without a pause the warning would only repeat the command. The cluster refuses to drop `default`.
    if pause.pauses() && *name != KeyspaceName::default() {
        let keyspace = KeyspaceSpec::find(client, name).await?.keyspace.name;
        pause.warn(&[Warning::KeyspaceDropped { keyspace }]).await;
    }
    explain(client, client.drop_keyspace(name).await).await
}

fn parse_choice<T: Copy>(table: &[(&str, T)], text: &str) -> Result<T, String> {
    let found = table.iter().find(|(name, _)| *name == text);
    let names: Vec<&str> = table.iter().map(|(name, _)| *name).collect();
    found.map(|(_, value)| *value).ok_or_else(|| format!("expected one of {}", names.join(", ")))
}

/// Parses a replication setting: `3` or `dc1=3,dc2=2`.
fn replicas(text: &str) -> Result<Replicas, String> {
    const HINT: &str = "expected a number from 1 to 255, or one per data centre, such as dc1=3,dc2=2";
    let count = |text: &str| text.parse::<u8>().ok().filter(|count| *count > 0).ok_or(HINT);
    if !text.contains('=') {
        return Ok(Replicas::PerDc(count(text)?));
    }
    let mut counts = Vec::new();
    for pair in text.split(',') {
        let (dc, replicas) = pair.split_once('=').ok_or(HINT)?;
        counts.push((DcName::new(dc).map_err(|error| error.to_string())?, count(replicas)?));
    }
    counts.sort_unstable();
    if counts.windows(2).any(|pair| matches!(pair, [(a, _), (b, _)] if a == b)) {
        return Err("a data centre is listed twice".to_owned());
    }
    Ok(Replicas::Table(counts))
}

/// Parses a consistency level given by name or as a number of replicas.
fn any_level(text: &str) -> Result<Level, String> {
    parse::count(text).or_else(|_| parse::level(text))
}

/// Parses a TTL into milliseconds; `off` is 0.
fn ttl(text: &str) -> Result<u64, String> {
    if text == "off" {
        return Ok(0);
    }
    let ttl = duration::parse(text).map_err(|hint| format!("{hint}; use off for no expiry"))?;
    u64::try_from(ttl.as_millis()).map_err(|_| "the TTL is too long; use off for no expiry".to_owned())
}

fn feed_setting(text: &str) -> Result<FeedSetting, String> {
    if text == "off" {
        return Ok(FeedSetting { retention: None });
    }
    let retention = duration::parse(text).map_err(|hint| format!("{hint}; use off for no feed"))?;
    let retention_ms = u64::try_from(retention.as_millis()).unwrap_or(u64::MAX);
    Record::check_feed_retention(retention_ms).map_err(|error| error.to_string())?;
    Ok(FeedSetting { retention: Some(retention) })
}

impl From<PropertyArgs> for Properties {
    fn from(args: PropertyArgs) -> Properties {
        let PropertyArgs {
            replicas,
            read,
            write,
            quorum,
            conflicts,
            durability,
            blind,
            ttl,
            compression,
            feed: _,
            options: _,
        } = args;
        Properties { replicas, read, write, quorum, conflicts, durability, blind, ttl_ms: ttl, compression }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::definition::document;
    use anser_client::keyspaces::{Keyspace, SetOrder};

    #[test]
    fn replicas_are_a_number_or_one_for_each_data_centre() {
        let dc = |name| DcName::new(name).unwrap();
        assert_eq!(replicas("3"), Ok(Replicas::PerDc(3)));
        assert_eq!(replicas("dc2=2,dc1=3"), Ok(Replicas::Table(vec![(dc("dc1"), 3), (dc("dc2"), 2)])));
        for bad in ["", "0", "256", "dc1", "dc1=", "dc1=0", "dc1=3,", "dc1=3,dc1=2", "DC=1"] {
            assert!(replicas(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn properties_are_printed_with_their_option_names_and_values() {
        let mut keyspace = Keyspace::first();
        assert_eq!(
            KeyspaceSpec::plain(keyspace.clone(), Mode::Available).summary(),
            "default: blind=supersede compression=lz4 conflicts=siblings durability=fsync mode=available \
             quorum=sloppy read=quorum replicas=3 write=quorum"
        );
        keyspace.ttl_ms = ttl("36h").ok();
        keyspace.replicas = replicas("dc1=3,dc2=2").unwrap();
        let shown = document(&keyspace);
        assert_eq!((&shown["ttl"], &shown["replicas"]), (&json!("36h"), &json!({"dc1": 3, "dc2": 2})));
    }

    #[test]
    fn feed_is_a_retention_or_off() {
        assert_eq!(feed_setting("off").unwrap().retention, None);
        for bad in ["", "on", "0s", "999ms", "366d"] {
            assert!(feed_setting(bad).is_err(), "{bad}");
        }
        let feed = feed_setting("36h").unwrap().retention;
        let spec = KeyspaceSpec { feed, ..KeyspaceSpec::plain(Keyspace::first(), Mode::Available) };
        assert!(spec.summary().contains(" feed=36h "));
    }

    #[test]
    fn json_has_every_option_and_the_summary_omits_defaults() {
        let mut spec = KeyspaceSpec::plain(Keyspace::first(), Mode::Available);
        assert_eq!(spec.document()["set_order"], "executor");
        assert!(!spec.summary().contains("set_order"));
        spec.options.extend([KeyspaceOption::SetOrder(SetOrder::Timestamp)]);
        assert_eq!(spec.document()["set_order"], "timestamp");
        assert!(spec.summary().contains(" set_order=timestamp"));
    }

    #[test]
    fn invalid_choice_lists_the_valid_values() {
        assert_eq!(parse_choice(&QUORUMS, "strict"), Ok(QuorumKind::Strict));
        assert_eq!(parse_choice(&QUORUMS, "Strict"), Err("expected one of sloppy, strict".to_owned()));
        assert_eq!((ttl("off"), any_level("2")), (Ok(0), Ok(Level::Count(2))));
    }
}
