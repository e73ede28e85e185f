//! `anser list`.

use super::answer::{Answer, NO_KEY};
use super::{KeyArgs, StoreArgs, element};
use crate::failure::Failure;
use bytes::Bytes;

/// The operations on a list.
#[derive(Debug, clap::Subcommand)]
pub enum ListSubcommand {
    /// Append items, and print the new length
    #[command(after_help = "\
Examples:
  anser list push jobs resize upload
  anser list push jobs urgent --front

After exit status 4 the update may have been applied, and repeating it may apply it twice.")]
    Push {
        #[command(flatten)]
        args: StoreArgs,
        /// Items to add
        #[arg(required = true, value_name = "ITEM", value_parser = element(), allow_negative_numbers = true)]
        items: Vec<Bytes>,
        /// Prepend the items one after another, so that the last comes first
        #[arg(long)]
        front: bool,
    },
    /// Remove the last item, or the first, and print it
    #[command(after_help = "\
Example:
  anser list pop jobs --front

Only in a linearizable keyspace can no two clients get the same item.")]
    Pop {
        #[command(flatten)]
        args: KeyArgs,
        /// Remove the first item
        #[arg(long)]
        front: bool,
    },
    /// Print all items, or those between two indices, one per line
    #[command(after_help = "\
Examples:
  anser list range jobs
  anser list range jobs -10 -1 --json")]
    Range {
        #[command(flatten)]
        args: KeyArgs,
        /// First index; negative ones count from the end
        #[arg(default_value_t = 0, allow_negative_numbers = true)]
        first: i64,
        /// Last index, inclusive
        #[arg(default_value_t = -1, allow_negative_numbers = true)]
        last: i64,
    },
    /// Print the item at an index; exits with status 1 if there is none
    #[command(after_help = "Example:\n  anser list get jobs -1")]
    Get {
        #[command(flatten)]
        args: KeyArgs,
        /// Index, from 0; negative ones count from the end
        #[arg(allow_negative_numbers = true)]
        index: i64,
    },
    /// Replace the item at an index
    #[command(after_help = "Example:\n  anser list set jobs 0 crop")]
    Set {
        #[command(flatten)]
        args: StoreArgs,
        /// Index, from 0; negative ones count from the end
        #[arg(allow_negative_numbers = true)]
        index: i64,
        /// New item
        #[arg(value_parser = element(), allow_negative_numbers = true)]
        item: Bytes,
    },
    /// Remove all occurrences of an item, and print their number
    #[command(after_help = "Example:\n  anser list remove jobs upload")]
    Remove {
        #[command(flatten)]
        args: KeyArgs,
        /// Item to remove
        #[arg(value_parser = element(), allow_negative_numbers = true)]
        item: Bytes,
    },
    /// Keep only the items between two indices
    #[command(after_help = "Example:\n  anser list trim jobs 0 99")]
    Trim {
        #[command(flatten)]
        args: KeyArgs,
        /// First index to keep; negative ones count from the end
        #[arg(allow_negative_numbers = true)]
        first: i64,
        /// Last index to keep
        #[arg(allow_negative_numbers = true)]
        last: i64,
    },
    /// Print the number of items
    #[command(after_help = "Example:\n  anser list len jobs")]
    Len {
        #[command(flatten)]
        args: KeyArgs,
    },
}

impl ListSubcommand {
    pub async fn run(self) -> Result<(), Failure> {
        match self {
            ListSubcommand::Push { args, items, front } => {
                args.run("list push", async |keyspace, key| {
                    let list = keyspace.list(key);
                    let push = if front { list.extend_front(items) } else { list.extend_back(items) };
                    Ok(Answer::one("length", push.await?))
                })
                .await
            }
            ListSubcommand::Pop { args, front } => {
                args.run("list pop", async |keyspace, key| {
                    let list = keyspace.list(key);
                    let pop = if front { list.pop_front() } else { list.pop_back() };
                    Ok(Answer::found("value", pop.await?, NO_KEY))
                })
                .await
            }
            ListSubcommand::Range { args, first, last } => {
                args.run("list range", async |keyspace, key| {
                    let list = keyspace.list(key);
                    let items = list.range(first, last).await?;
                    Ok(Answer::items(&items).require(!items.is_empty() || list.exists().await?, NO_KEY))
                })
                .await
            }
            ListSubcommand::Get { args, index } => {
                args.run("list get", async |keyspace, key| {
                    Ok(Answer::found("value", keyspace.list(key).get(index).await?, "there is no such item"))
                })
                .await
            }
            ListSubcommand::Set { args, index, item } => {
                args.run("list set", async |keyspace, key| {
                    keyspace.list(key).set(index, item).await.map(|()| Answer::done())
                })
                .await
            }
            ListSubcommand::Remove { args, item } => {
                args.run("list remove", async |keyspace, key| {
                    Ok(Answer::one("removed", keyspace.list(key).remove(item).await?))
                })
                .await
            }
            ListSubcommand::Trim { args, first, last } => {
                args.run("list trim", async |keyspace, key| {
                    keyspace.list(key).trim(first, last).await.map(|()| Answer::done())
                })
                .await
            }
            ListSubcommand::Len { args } => {
                args.run("list len", async |keyspace, key| {
                    Ok(Answer::one("length", keyspace.list(key).len().await?))
                })
                .await
            }
        }
    }
}
