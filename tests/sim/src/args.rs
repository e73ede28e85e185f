//! The command line of `cargo sim`.

use crate::Options;
use crate::profile::{PROFILES, Profile};
use anser_coordinator::CoordinatorPool;
use clap::Parser;
use clap::builder::{PossibleValue, PossibleValuesParser};
use std::collections::BTreeSet;
use std::num::ParseIntError;
use std::ops::Range;
use std::path::PathBuf;

/// Simulates Anser clusters in virtual time, injects faults and checks invariants.
#[derive(Clone, Debug, Parser)]
#[command(bin_name = "cargo sim", args_override_self = true)]
pub struct SimArgs {
    /// The seed to run.
    #[arg(required_unless_present_any = ["seeds", "minutes"], conflicts_with = "seeds")]
    seed: Option<u64>,
    /// Run the seeds from A up to, but excluding, B.
    #[arg(long, value_name = "A..B", value_parser = parse_range)]
    seeds: Option<Range<u64>>,
    /// The fault profile.
    #[arg(long, value_name = "NAME", default_value = "faults", value_parser = profile_names())]
    profile: String,
    /// Number of seeds to run in parallel; by default, one per processor.
    #[arg(long, value_name = "N")]
    pub jobs: Option<usize>,
    /// Start no seed after M minutes. Without a range, run consecutive seeds until then.
    #[arg(long, value_name = "M")]
    pub minutes: Option<f64>,
    /// Run each seed N times, and fail if the runs differ.
    #[arg(long, value_name = "N", default_value_t = 1)]
    pub repeat: u32,
    /// Directory for the event logs of failing seeds.
    #[arg(long, value_name = "DIR", default_value = "target/sim")]
    pub logs: PathBuf,
    /// Print the summary as JSON, and failing seeds to standard error.
    #[arg(long)]
    pub json: bool,
    /// Fail if a coverage situation never occurs.
    #[arg(long)]
    pub require_coverage: bool,
    /// Print the hash of each run.
    #[arg(long)]
    pub hash: bool,
    /// Minimize the duration, clients, keys and faults of each failing run.
    #[arg(long)]
    pub shrink: bool,
    /// The options of each run.
    #[command(flatten)]
    pub options: Options,
}

impl SimArgs {
    /// The seeds to run. With `--minutes`, a single seed starts an open-ended range.
    pub fn seeds(&self) -> Range<u64> {
        let first = self.seed.unwrap_or(0);
        let seeds = self.seeds.clone().unwrap_or(first..first + 1);
        if self.minutes.is_some() && seeds.end == seeds.start + 1 { seeds.start..u64::MAX } else { seeds }
    }

    /// The profiles in which each seed runs.
    pub fn profiles(&self) -> impl Iterator<Item = Profile> {
        PROFILES.into_iter().filter(|profile| self.profile == "all" || self.profile == profile.name)
    }
}

fn profile_names() -> PossibleValuesParser {
    let all = PossibleValue::new("all").help("Every profile in turn");
    PossibleValuesParser::new(
        PROFILES.map(|profile| PossibleValue::new(profile.name)).into_iter().chain([all]),
    )
}

fn parse_range(text: &str) -> Result<Range<u64>, &'static str> {
    let range = text.split_once("..").and_then(|(from, to)| Some(from.parse().ok()?..to.parse().ok()?));
    range.filter(|range: &Range<u64>| !range.is_empty()).ok_or("expected a non-empty range such as 0..100")
}

pub(crate) fn parse_coordinators(text: &str) -> Result<CoordinatorPool, String> {
    let group = text.parse().ok().and_then(CoordinatorPool::new);
    group.ok_or_else(|| format!("expected a number from 1 to {}", CoordinatorPool::SIZE_MAX))
}

/// Parses a comma-separated list of numbers, which may be empty.
pub(crate) fn parse_numbers(text: &str) -> Result<BTreeSet<u64>, ParseIntError> {
    text.split_terminator(',').map(|number| number.trim().parse()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(line: &str) -> Result<SimArgs, clap::Error> {
        SimArgs::try_parse_from(["sim"].into_iter().chain(line.split_whitespace()))
    }

    #[test]
    fn seeds_and_options_are_parsed() {
        assert_eq!(parsed("7").unwrap().seeds(), 7..8);
        let command = parsed("--seeds 3..9 --profile=disks --jobs 1 --json --skip 2,5").unwrap();
        let profiles: Vec<_> = command.profiles().map(|profile| profile.name).collect();
        assert_eq!((command.seeds(), profiles, command.jobs), (3..9, vec!["disks"], Some(1)));
        assert!(command.json && command.options.skip.contains(&5));
        assert_eq!(parsed("--minutes 1").unwrap().seeds(), 0..u64::MAX);
        assert_eq!(parsed("7 --profile all").unwrap().profiles().count(), PROFILES.len());
        for wrong in ["", "x", "--seeds 4..4", "--seeds 4", "1 --profile none", "1 --none", "--jobs"] {
            assert!(parsed(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn help_lists_every_profile() {
        let help = parsed("--help").unwrap_err().to_string();
        let words: Vec<&str> = help.split_whitespace().collect();
        assert!(PROFILES.iter().all(|profile| words.contains(&profile.name)), "{help}");
        assert!(help.lines().all(|line| line.len() <= 120), "{help}");
    }
}
