//! `anser counter`.

use super::answer::{Answer, NO_KEY};
use super::{KeyArgs, StoreArgs};
use crate::failure::Failure;

/// The operations on a counter.
#[derive(Debug, clap::Subcommand)]
pub enum CounterCommand {
    /// Add to a counter, and print the sum
    #[command(after_help = "\
Examples:
  anser counter add visits 1
  anser counter add stock/apples -3
  anser counter add limits/ada 1 --ttl 1m

A missing key counts as 0.
After exit status 4 the update may have been applied, and repeating it may apply it twice.")]
    Add {
        #[command(flatten)]
        args: StoreArgs,
        /// Integer to add, which may be negative
        #[arg(value_name = "N", allow_negative_numbers = true)]
        by: i64,
    },
    /// Print a counter
    #[command(after_help = "\
Example:
  anser counter get visits

Exits with status 1 if the key does not exist. With --json, a number that is not a 64-bit integer is
a string.")]
    Get {
        #[command(flatten)]
        args: KeyArgs,
    },
}

impl CounterCommand {
    pub async fn run(self) -> Result<(), Failure> {
        match self {
            CounterCommand::Add { args, by } => {
                args.run("counter add", async |keyspace, key| {
                    Ok(Answer::one("value", keyspace.counter(key).add(by).await?))
                })
                .await
            }
            CounterCommand::Get { args } => {
                args.run("counter get", async |keyspace, key| {
                    let text = keyspace.counter(key).get_decimal().await?;
                    Ok(match text.as_deref().map(str::parse::<i64>) {
                        Some(Ok(number)) => Answer::one("value", number),
                        Some(Err(_)) | None => Answer::found("value", text, NO_KEY),
                    })
                })
                .await
            }
        }
    }
}
