//! The search for one key's linearization, from revision to revision.
//!
//! It starts narrow, using as few unknown writes as possible. When it is stuck, it rewinds and repeats the
//! last revisions with more breadth. Invariant: it refutes a history only if it dropped no alternative.

use super::gap::{Breadth, Frontier, cross};
use super::key_history::IndexedHistory;
use super::prefix::{Prefix, PrefixPosition, Used};

/// Revisions between two saved frontiers.
const CHECKPOINT_INTERVAL: usize = 8;
const EXHAUSTIVE: Breadth = Breadth { width: usize::MAX, slack: usize::MAX };
/// The successive attempts to pass one revision: how many revisions each rewinds, and its breadth.
const ATTEMPTS: [(usize, Breadth); 6] = [
    (0, Breadth { width: 1, slack: 0 }),
    (8, Breadth { width: 2, slack: 1 }),
    (64, Breadth { width: 4, slack: 2 }),
    (1_024, Breadth { width: 16, slack: 3 }),
    (16_384, Breadth { width: 64, slack: 4 }),
    (usize::MAX, EXHAUSTIVE),
];

/// The furthest point that a failed search reached.
#[derive(Debug)]
pub struct Stuck {
    /// The index of the version that it could not create. One past the last is the end of the history.
    pub version: usize,
    /// A position before that version.
    pub position: PrefixPosition,
    /// Whether it is proven that no linearization exists.
    pub refuted: bool,
}

/// Searches for a linearization in at most `budget` steps, and for a refutation in as many more.
pub fn search(history: &IndexedHistory, budget: usize) -> Result<(), Stuck> {
    linearize(history, budget)
        .map_err(|stuck| if stuck.refuted { stuck } else { refute(history, budget).unwrap_or(stuck) })
}

fn start(history: &IndexedHistory) -> Frontier {
    let prefix = Prefix { position: PrefixPosition::start(history), used: Used::default() };
    Frontier { prefixes: vec![prefix], truncated: false }
}

fn stuck(version: usize, before: &Frontier, refuted: bool) -> Stuck {
    Stuck { version, position: before.prefixes[0].position.clone(), refuted }
}

fn linearize(history: &IndexedHistory, mut budget: usize) -> Result<(), Stuck> {
    let mut frontier = start(history);
    let mut checkpoints = Vec::new();
    let mut furthest = stuck(0, &frontier, false);
    let mut version = 0;
    let mut attempt = 0;
    while version <= history.versions.len() {
        if version % CHECKPOINT_INTERVAL == 0 {
            checkpoints.truncate(version / CHECKPOINT_INTERVAL);
            checkpoints.push(frontier.clone());
        }
        let target = history.versions.get(version);
        let next = cross(history, &frontier, target, ATTEMPTS[attempt].1, &mut budget);
        if next.as_ref().is_none_or(|next| next.prefixes.is_empty()) && version >= furthest.version {
            furthest = stuck(version, &frontier, false);
        }
        let Some(next) = next else { return Err(furthest) };
        if !next.prefixes.is_empty() {
            frontier = next;
            version += 1;
            if version > furthest.version {
                attempt = 0;
            }
        } else if next.truncated {
            // The last attempt starts from the beginning and truncates nothing, so it never gets here.
            attempt += 1;
            let checkpoint = version.saturating_sub(ATTEMPTS[attempt].0) / CHECKPOINT_INTERVAL;
            frontier = checkpoints[checkpoint].clone();
            version = checkpoint * CHECKPOINT_INTERVAL;
        } else {
            return Err(stuck(version, &frontier, true));
        }
    }
    Ok(())
}

/// Searches exhaustively, but lets every gap use all unknown writes again. That allows more linearizations
/// and keeps frontiers small, so a failure is a cheap refutation. A success proves nothing.
fn refute(history: &IndexedHistory, mut budget: usize) -> Option<Stuck> {
    let mut frontier = start(history);
    for version in 0..=history.versions.len() {
        let mut next = cross(history, &frontier, history.versions.get(version), EXHAUSTIVE, &mut budget)?;
        if next.prefixes.is_empty() {
            return Some(stuck(version, &frontier, true));
        }
        next.prefixes.iter_mut().for_each(|prefix| prefix.used = Used::default());
        frontier = next;
    }
    None
}
