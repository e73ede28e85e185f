//! `anser map`.

use super::answer::{Answer, NO_KEY};
use super::{KeyArgs, StoreArgs, element, pairs};
use crate::failure::Failure;
use bytes::Bytes;

/// The operations on a map.
#[derive(Debug, clap::Subcommand)]
pub enum MapSubcommand {
    /// Write fields, and print the number of new ones
    #[command(after_help = "Example:\n  anser map set ada name 'Ada Lovelace' city London")]
    Set {
        #[command(flatten)]
        args: StoreArgs,
        /// Fields, each followed by its value
        #[arg(required = true, num_args = 2.., value_names = ["FIELD", "VALUE"], value_parser = element(), allow_negative_numbers = true)]
        fields: Vec<Bytes>,
    },
    /// Print a field's value; exits with status 1 if there is none
    #[command(after_help = "Example:\n  anser map get ada city")]
    Get {
        #[command(flatten)]
        args: KeyArgs,
        /// Field to read
        #[arg(value_parser = element(), allow_negative_numbers = true)]
        field: Bytes,
    },
    /// Print each field with a tab and its value
    #[command(after_help = "Example:\n  anser map all ada --json")]
    All {
        #[command(flatten)]
        args: KeyArgs,
    },
    /// Add to the integer in a field, and print the sum
    #[command(after_help = "\
Example:
  anser map increment ada logins 1

After exit status 4 the update may have been applied, and repeating it may apply it twice.")]
    Increment {
        #[command(flatten)]
        args: StoreArgs,
        /// Field that holds the integer; a missing one counts as 0
        #[arg(value_parser = element(), allow_negative_numbers = true)]
        field: Bytes,
        /// Integer to add, which may be negative
        #[arg(value_name = "N", allow_negative_numbers = true)]
        by: i64,
    },
    /// Remove fields, and print the number that existed
    #[command(after_help = "Example:\n  anser map remove ada city")]
    Remove {
        #[command(flatten)]
        args: KeyArgs,
        /// Fields to remove
        #[arg(required = true, value_name = "FIELD", value_parser = element(), allow_negative_numbers = true)]
        fields: Vec<Bytes>,
    },
    /// Print the number of fields
    #[command(after_help = "Example:\n  anser map len ada")]
    Len {
        #[command(flatten)]
        args: KeyArgs,
    },
}

impl MapSubcommand {
    pub async fn run(self) -> Result<(), Failure> {
        match self {
            MapSubcommand::Set { args, fields } => {
                let fields = pairs(&fields, "FIELD and VALUE").map_err(|failure| failure.at("map set"))?;
                args.run("map set", async |keyspace, key| {
                    Ok(Answer::one("added", keyspace.map(key).insert_all(fields).await?))
                })
                .await
            }
            MapSubcommand::Get { args, field } => {
                args.run("map get", async |keyspace, key| {
                    Ok(Answer::found("value", keyspace.map(key).get(field).await?, "there is no such field"))
                })
                .await
            }
            MapSubcommand::All { args } => {
                args.run("map all", async |keyspace, key| {
                    let fields = keyspace.map(key).entries().await?;
                    Ok(Answer::items(&fields).require(!fields.is_empty(), NO_KEY))
                })
                .await
            }
            MapSubcommand::Increment { args, field, by } => {
                args.run("map increment", async |keyspace, key| {
                    Ok(Answer::one("value", keyspace.map(key).increment(field, by).await?))
                })
                .await
            }
            MapSubcommand::Remove { args, fields } => {
                args.run("map remove", async |keyspace, key| {
                    Ok(Answer::one("removed", keyspace.map(key).remove_all(fields).await?))
                })
                .await
            }
            MapSubcommand::Len { args } => {
                args.run("map len", async |keyspace, key| {
                    Ok(Answer::one("length", keyspace.map(key).len().await?))
                })
                .await
            }
        }
    }
}
