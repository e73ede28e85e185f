//! Random blocks and scripts either give their result without limits, or are refused without effect.
//!
//! I-64: a refusal aborts a script or a `MULTI` block without effect. In a block that is atomic per key, that
//! holds for each key.

use super::oracle::{ProgramRun, Refused, Value, Values};
use super::programs::{
    Element, HOARD_BYTES, KEYS, Name, Operation, Program, SPIN_INSTRUCTIONS, Text, VALUE_UNITS_MAX,
};
use super::{Client, Setup, is_error};
use crate::config::Multi;
use crate::redis::session::SessionLimits;
use anser_resp::Frame;
use bytes::Bytes;
use fastrand::Rng;
use std::collections::{BTreeMap, BTreeSet};

const SEEDS: u64 = 300;
const SAMPLE_SEEDS: u64 = 16;
const MODES: [Mode; 4] = [Mode::Available, Mode::PerKey, Mode::Atomic, Mode::Oversized];
const PROGRAMS_PER_SEED: usize = 8;
/// With values of this scale, programs also meet the fixed limits of collections and their commands.
const LARGE_SCALE: usize = 20_000;

/// How a keyspace runs blocks. All but the first are linearizable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mode {
    Available,
    PerKey,
    /// With the default setting, and limits under which every block fits a transaction.
    Atomic,
    /// With the default setting. Some blocks write too much for a transaction, and so run per key.
    Oversized,
}

/// How a program has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Ending {
    Completed,
    /// It has completed, with a key that a script did not declare.
    CompletedWithAddedKey,
    /// It is refused as a whole, for a missing command, library or transaction.
    Unsupported,
    /// It is refused as a whole, at a limit.
    Aborted,
    /// Only some of its keys are refused.
    PartlyRefused,
}

/// What a client has seen of a program.
struct Observation {
    reply: Frame,
    values: Values,
    messages: Vec<Bytes>,
}

/// Checks the programs of the first seeds, and counts their endings.
fn endings_at_low_limits(mode: Mode, seeds: u64) -> BTreeMap<Ending, usize> {
    let is_linearizable = mode != Mode::Available;
    let multi = if mode == Mode::PerKey { Multi::PerKey } else { Multi::Auto };
    let mut endings = BTreeMap::<Ending, usize>::new();
    for seed in 0..seeds {
        let mut random = Rng::with_seed(seed);
        let scale = if seed % 16 == 0 { LARGE_SCALE } else { 1 };
        let mut setup = Setup { multi, ..low_limits(is_linearizable, scale, &mut random) };
        if matches!(mode, Mode::Atomic | Mode::Oversized) {
            // Otherwise a block falls back if a transaction has to write one of its values whole.
            setup.limits.workspace.key_writes_max = setup.limits.request_commands_max;
        }
        if mode == Mode::Atomic {
            setup.limits.workspace.written_bytes_max = SessionLimits::default().workspace.written_bytes_max;
        }
        for ending in run_seed(setup, scale, seed) {
            *endings.entry(ending).or_default() += 1;
        }
    }
    endings
}

#[test]
fn sample_of_programs_completes_or_is_refused_without_effect() {
    for mode in MODES {
        let endings = endings_at_low_limits(mode, SAMPLE_SEEDS);
        assert!(mode != Mode::Atomic || !endings.contains_key(&Ending::PartlyRefused), "{endings:?}");
        assert!(endings.contains_key(&Ending::Completed) && endings.len() > 1, "{endings:?}");
    }
}

#[test]
#[ignore = "takes minutes unless it is optimized"]
fn programs_complete_or_are_refused_without_effect_at_low_limits() {
    for mode in MODES {
        let mut endings = endings_at_low_limits(mode, SEEDS);
        println!("{mode:?}: {endings:?}");
        assert_eq!(endings.contains_key(&Ending::PartlyRefused), mode != Mode::Atomic, "{endings:?}");
        if mode == Mode::Oversized {
            // A block must meet two limits for that, which is rare.
            endings.remove(&Ending::PartlyRefused);
        }
        let possible = if mode == Mode::PerKey { 5 } else { 4 };
        assert!(endings.len() == possible && endings.values().all(|count| *count >= 20), "{endings:?}");
    }
}

/// Low thresholds only change the way in which a program runs.
#[test]
fn small_programs_meet_no_real_limit() {
    for seed in 0..SEEDS / 3 {
        let mut setup = Setup::real(seed % 4 > 0);
        setup.multi = if seed / 4 % 3 == 0 { Multi::Auto } else { Multi::PerKey };
        setup.unpaged_bytes = VALUE_UNITS_MAX;
        setup.limits.copied_bytes_max = VALUE_UNITS_MAX;
        setup.limits.request_commands_max = 3;
        setup.limits.workspace.key_writes_max = 2;
        let endings = run_seed(setup, 1, seed);
        let is_limited = |ending: &Ending| matches!(ending, Ending::Aborted | Ending::PartlyRefused);
        assert!(!endings.iter().any(is_limited), "seed {seed}");
    }
}

/// Every limit is low, but their values vary, so that none hides the others.
fn low_limits(is_linearizable: bool, scale: usize, random: &mut Rng) -> Setup {
    let real = Setup::real(is_linearizable);
    let value_bytes = VALUE_UNITS_MAX * scale;
    let is_large = scale == LARGE_SCALE;
    let workspace = anser_evaluator::WorkspaceLimits {
        reply_bytes_max: random.usize(400..3000) + 24 * value_bytes * usize::from(is_large),
        written_bytes_max: random.usize(200..2000) + 8 * value_bytes * usize::from(is_large),
        key_writes_max: random.usize(1..5),
        ..anser_evaluator::WorkspaceLimits::default()
    };
    let limits = SessionLimits {
        workspace,
        queued_bytes_max: random.usize(4000..12_000) + 8 * value_bytes,
        request_commands_max: random.usize(2..8),
        copied_bytes_max: random.usize(1..4) * value_bytes,
        ..real.limits
    };
    let scripts = anser_script::ScriptLimits {
        memory_bytes_max: if is_large { 4 * HOARD_BYTES } else { HOARD_BYTES / 2 },
        instructions_max: SPIN_INSTRUCTIONS / 2,
        published_bytes_max: 64 + value_bytes,
        ..real.scripts
    };
    let value_bytes_max = 12 + value_bytes * if random.bool() { 1 } else { random.usize(2..8) };
    Setup { value_bytes_max, unpaged_bytes: 2 * value_bytes, limits, scripts, ..real }
}

fn run_seed(setup: Setup, scale: usize, seed: u64) -> Vec<Ending> {
    let mut random = Rng::with_seed(!seed);
    let mut endings = Vec::new();
    setup.run(async |client| {
        for key in KEYS {
            for _ in 0..random.usize(..3) * random.usize(..10) {
                client.call(Operation::Push(key, Text::random(&mut random, scale)).request()).await;
            }
        }
        let mut values = read_values(client).await;
        for _ in 0..PROGRAMS_PER_SEED {
            let program = Program::random(&mut random, scale);
            let seen = observe(client, &program).await;
            let ending = judge(setup, &values, &program, &seen).unwrap_or_else(|| {
                let reply = format!("{:?}", seen.reply);
                panic!("seed {seed}: {setup:?}\n{program:?}\nhas a wrong effect or reply: {reply:.2000}")
            });
            endings.push(ending);
            values = seen.values;
        }
    });
    endings
}

async fn observe(client: &mut Client<'_>, program: &Program) -> Observation {
    if let Some(key) = program.watched {
        assert_eq!(client.run(&format!("WATCH {key}")).await, Frame::OK);
    }
    let reply = match program.is_block {
        true => client.exec(program.elements.iter().map(Element::request)).await,
        false => client.call(program.elements[0].request()).await,
    };
    Observation { reply, values: read_values(client).await, messages: client.fake.published.take() }
}

/// Reads lists item by item, which no limit prevents.
async fn read_values(client: &mut Client<'_>) -> Values {
    let mut values = Values::new();
    for key in KEYS {
        match client.run(&format!("GET {key}")).await {
            Frame::Null => {}
            Frame::Bulk(bytes) => _ = values.insert(key, Value::String(bytes)),
            _ => {
                let mut items = Vec::new();
                while let Frame::Bulk(item) = client.run(&format!("LINDEX {key} {}", items.len())).await {
                    items.push(item);
                }
                values.insert(key, Value::List(items.into()));
            }
        }
    }
    values
}

/// `None` if the observation is not allowed.
fn judge(setup: Setup, before: &Values, program: &Program, seen: &Observation) -> Option<Ending> {
    let whole = ProgramRun::new(before, program, &Refused::new());
    let needs_transaction = whole.has_added_key || is_across_keys(program);
    let is_unsupported = whole.is_unsupported || (needs_transaction && !setup.is_linearizable);
    if is_error(&seen.reply, if program.is_block { "EXECABORT " } else { "ERR " }) {
        let ending = if is_unsupported { Ending::Unsupported } else { Ending::Aborted };
        return (seen.values == *before && seen.messages.is_empty()).then_some(ending);
    }
    if is_unsupported {
        return None;
    }
    if agrees(&whole, program, seen) {
        return Some(if whole.has_added_key { Ending::CompletedWithAddedKey } else { Ending::Completed });
    }
    if needs_transaction || !program.is_block {
        return None;
    }
    let candidates: Vec<Option<Name>> = KEYS.map(Some).into_iter().chain([None]).collect();
    let subset = |mask: usize| -> Refused {
        candidates.iter().enumerate().filter(|(bit, _)| mask >> bit & 1 == 1).map(|(_, key)| *key).collect()
    };
    let mut runs = (1..1 << candidates.len()).map(|mask| ProgramRun::new(before, program, &subset(mask)));
    runs.any(|run| agrees(&run, program, seen)).then_some(Ending::PartlyRefused)
}

/// Whether a block must be atomic across keys, whatever its scripts do.
fn is_across_keys(program: &Program) -> bool {
    let mut keys: BTreeSet<Name> = program.watched.into_iter().collect();
    for element in &program.elements {
        match element {
            Element::Operation(Operation::Move(..)) => return true,
            Element::Operation(operation) => keys.extend(operation.keys()),
            Element::Script(key, _) => keys.extend(key),
            Element::EmptyKey => {}
        }
    }
    program.watched.is_some() && keys.len() > 1
}

fn agrees(run: &ProgramRun, program: &Program, seen: &Observation) -> bool {
    let replies = match &seen.reply {
        Frame::Array(replies) if program.is_block => replies.as_slice(),
        reply => std::slice::from_ref(reply),
    };
    let agrees = |(expected, reply): (&Option<Frame>, &Frame)| match expected {
        Some(expected) => is_same(expected, reply),
        None => is_error(reply, "ERR ") || is_error(reply, "UNKNOWN only some keys were written"),
    };
    run.values == seen.values
        && run.messages == seen.messages
        && run.replies.len() == replies.len()
        && run.replies.iter().zip(replies).all(agrees)
}

fn is_same(expected: &Frame, reply: &Frame) -> bool {
    match (expected, reply) {
        (Frame::Error(code), Frame::Error(text)) => text.starts_with(code),
        (Frame::Array(expected), Frame::Array(items)) => {
            expected.len() == items.len() && expected.iter().zip(items).all(|(a, b)| is_same(a, b))
        }
        _ => expected == reply,
    }
}
