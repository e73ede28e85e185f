//! `anser set`.

use super::answer::{Answer, NO_KEY};
use super::{KeyArgs, StoreArgs, element};
use crate::failure::Failure;
use bytes::Bytes;

/// The operations on a set.
#[derive(Debug, clap::Subcommand)]
pub enum SetSubcommand {
    /// Add members, and print the number of new ones
    #[command(after_help = "Example:\n  anser set add cart milk eggs")]
    Add {
        #[command(flatten)]
        args: StoreArgs,
        /// Members to add
        #[arg(required = true, value_name = "MEMBER", value_parser = element(), allow_negative_numbers = true)]
        members: Vec<Bytes>,
    },
    /// Remove members, and print the number that existed
    #[command(after_help = "Example:\n  anser set remove cart milk")]
    Remove {
        #[command(flatten)]
        args: KeyArgs,
        /// Members to remove
        #[arg(required = true, value_name = "MEMBER", value_parser = element(), allow_negative_numbers = true)]
        members: Vec<Bytes>,
    },
    /// Print all members, one per line
    #[command(after_help = "Example:\n  anser set members cart --json")]
    Members {
        #[command(flatten)]
        args: KeyArgs,
    },
    /// Print whether a member exists; exits with status 1 if not
    #[command(after_help = "Example:\n  anser set contains cart milk")]
    Contains {
        #[command(flatten)]
        args: KeyArgs,
        /// Member to look for
        #[arg(value_parser = element(), allow_negative_numbers = true)]
        member: Bytes,
    },
    /// Remove a random member, and print it
    #[command(after_help = "Example:\n  anser set pop raffle")]
    Pop {
        #[command(flatten)]
        args: KeyArgs,
    },
    /// Print the number of members
    #[command(after_help = "Example:\n  anser set len cart")]
    Len {
        #[command(flatten)]
        args: KeyArgs,
    },
}

impl SetSubcommand {
    pub async fn run(self) -> Result<(), Failure> {
        match self {
            SetSubcommand::Add { args, members } => {
                args.run("set add", async |keyspace, key| {
                    Ok(Answer::one("added", keyspace.set(key).insert_all(members).await?))
                })
                .await
            }
            SetSubcommand::Remove { args, members } => {
                args.run("set remove", async |keyspace, key| {
                    Ok(Answer::one("removed", keyspace.set(key).remove_all(members).await?))
                })
                .await
            }
            SetSubcommand::Members { args } => {
                args.run("set members", async |keyspace, key| {
                    let members = keyspace.set(key).members().await?;
                    Ok(Answer::items(&members).require(!members.is_empty(), NO_KEY))
                })
                .await
            }
            SetSubcommand::Contains { args, member } => {
                args.run("set contains", async |keyspace, key| {
                    let found = keyspace.set(key).contains(member).await?;
                    Ok(Answer::one("found", found).require(found, "there is no such member"))
                })
                .await
            }
            SetSubcommand::Pop { args } => {
                args.run("set pop", async |keyspace, key| {
                    Ok(Answer::found("value", keyspace.set(key).pop().await?, NO_KEY))
                })
                .await
            }
            SetSubcommand::Len { args } => {
                args.run("set len", async |keyspace, key| {
                    Ok(Answer::one("length", keyspace.set(key).len().await?))
                })
                .await
            }
        }
    }
}
