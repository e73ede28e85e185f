//! `anser sorted-set`.

use super::answer::{Answer, NO_KEY};
use super::{KeyArgs, StoreArgs, element, pairs};
use crate::failure::Failure;
use bytes::Bytes;

const NO_MEMBER: &str = "there is no such member";

/// The operations on a sorted set.
#[derive(Debug, clap::Subcommand)]
pub enum SortedSetSubcommand {
    /// Add members or set their scores, and print the number of new ones
    #[command(after_help = "\
Examples:
  anser sorted-set add ratings ada 1500 alan 1480.5
  anser sorted-set add ratings -- nobody -inf")]
    Add {
        #[command(flatten)]
        args: StoreArgs,
        /// Members, each followed by its score
        #[arg(required = true, num_args = 2.., value_names = ["MEMBER", "SCORE"], value_parser = element(), allow_negative_numbers = true)]
        members: Vec<Bytes>,
    },
    /// Add to a member's score, and print the sum
    #[command(after_help = "\
Example:
  anser sorted-set increment ratings ada -12.5

After exit status 4 the update may have been applied, and repeating it may apply it twice.")]
    Increment {
        #[command(flatten)]
        args: StoreArgs,
        /// Member; a missing one has the score 0
        #[arg(value_parser = element(), allow_negative_numbers = true)]
        member: Bytes,
        /// Number to add, which may be negative
        #[arg(value_name = "N", value_parser = score, allow_negative_numbers = true)]
        by: f64,
    },
    /// Remove members, and print the number that existed
    #[command(after_help = "Example:\n  anser sorted-set remove ratings alan")]
    Remove {
        #[command(flatten)]
        args: KeyArgs,
        /// Members to remove
        #[arg(required = true, value_name = "MEMBER", value_parser = element(), allow_negative_numbers = true)]
        members: Vec<Bytes>,
    },
    /// Print a member's score; exits with status 1 if there is none
    #[command(after_help = "Example:\n  anser sorted-set score ratings ada")]
    Score {
        #[command(flatten)]
        args: KeyArgs,
        /// Member to look for
        #[arg(value_parser = element(), allow_negative_numbers = true)]
        member: Bytes,
    },
    /// Print a member's rank, which is 0 for the lowest score
    #[command(after_help = "Example:\n  anser sorted-set rank ratings ada")]
    Rank {
        #[command(flatten)]
        args: KeyArgs,
        /// Member to look for
        #[arg(value_parser = element(), allow_negative_numbers = true)]
        member: Bytes,
    },
    /// Print all members, or those between two ranks, each with a tab and its score
    #[command(after_help = "\
Examples:
  anser sorted-set range ratings
  anser sorted-set range ratings 0 9 --json")]
    Range {
        #[command(flatten)]
        args: KeyArgs,
        /// First rank; negative ones count from the end
        #[arg(default_value_t = 0, allow_negative_numbers = true)]
        first: i64,
        /// Last rank, inclusive
        #[arg(default_value_t = -1, allow_negative_numbers = true)]
        last: i64,
    },
    /// Print the members with the highest scores, highest first
    #[command(after_help = "Example:\n  anser sorted-set top ratings 3")]
    Top {
        #[command(flatten)]
        args: KeyArgs,
        /// Number of members
        #[arg(value_name = "N", default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..))]
        count: u64,
    },
    /// Print the number of members
    #[command(after_help = "Example:\n  anser sorted-set len ratings")]
    Len {
        #[command(flatten)]
        args: KeyArgs,
    },
}

impl SortedSetSubcommand {
    pub async fn run(self) -> Result<(), Failure> {
        match self {
            SortedSetSubcommand::Add { args, members } => {
                let members = scored(&members).map_err(|failure| failure.at("sorted-set add"))?;
                args.run("sorted-set add", async |keyspace, key| {
                    Ok(Answer::one("added", keyspace.sorted_set(key).insert_all(members).await?))
                })
                .await
            }
            SortedSetSubcommand::Increment { args, member, by } => {
                args.run("sorted-set increment", async |keyspace, key| {
                    Ok(Answer::one("score", keyspace.sorted_set(key).increment(member, by).await?))
                })
                .await
            }
            SortedSetSubcommand::Remove { args, members } => {
                args.run("sorted-set remove", async |keyspace, key| {
                    Ok(Answer::one("removed", keyspace.sorted_set(key).remove_all(members).await?))
                })
                .await
            }
            SortedSetSubcommand::Score { args, member } => {
                args.run("sorted-set score", async |keyspace, key| {
                    Ok(Answer::found("score", keyspace.sorted_set(key).score(member).await?, NO_MEMBER))
                })
                .await
            }
            SortedSetSubcommand::Rank { args, member } => {
                args.run("sorted-set rank", async |keyspace, key| {
                    Ok(Answer::found("rank", keyspace.sorted_set(key).rank(member).await?, NO_MEMBER))
                })
                .await
            }
            SortedSetSubcommand::Range { args, first, last } => {
                args.run("sorted-set range", async |keyspace, key| {
                    let set = keyspace.sorted_set(key);
                    let members = set.range(first, last).await?;
                    Ok(Answer::items(&members).require(!members.is_empty() || set.exists().await?, NO_KEY))
                })
                .await
            }
            SortedSetSubcommand::Top { args, count } => {
                args.run("sorted-set top", async |keyspace, key| {
                    let members = keyspace.sorted_set(key).top(count).await?;
                    Ok(Answer::items(&members).require(!members.is_empty(), NO_KEY))
                })
                .await
            }
            SortedSetSubcommand::Len { args } => {
                args.run("sorted-set len", async |keyspace, key| {
                    Ok(Answer::one("length", keyspace.sorted_set(key).len().await?))
                })
                .await
            }
        }
    }
}

fn score(text: &str) -> Result<f64, &'static str> {
    text.parse().ok().filter(|score: &f64| !score.is_nan()).ok_or("expected a number, inf or -inf")
}

/// Parses members that are each followed by a score.
fn scored(arguments: &[Bytes]) -> Result<Vec<(Bytes, f64)>, Failure> {
    let parse = |(member, text): (Bytes, Bytes)| {
        let text = String::from_utf8_lossy(&text);
        let invalid =
            |why| Failure::usage(format!("invalid score {text:?}: {why}; write MEMBER, then SCORE"));
        Ok((member, score(&text).map_err(invalid)?))
    };
    pairs(arguments, "MEMBER and SCORE")?.into_iter().map(parse).collect()
}
