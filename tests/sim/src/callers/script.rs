//! A random script of Redis commands on keys that expire, often before the script can commit.

use crate::oracle::expiring::{DISTANT_MS, ExpiringValue, KeyUse};
use crate::rng::SimRng;
use anser_evaluator::{Halt, KeyStep, Workspace};
use anser_model::Key;
use anser_model::types::operation::{Command, KeyCommand, Reply};
use bytes::Bytes;

/// Most random commands of a script.
const COMMANDS_MAX: u64 = 4;
/// The ranges of the expiry times. They end about at the commit, soon after it, and after the run.
const TTLS_MS: [(u64, u64); 4] = [(1, 4), (1, 4), (5, 500), (DISTANT_MS, 2 * DISTANT_MS)];

/// `$a` and `$b` are the script's keys, and `$n` is the number of its call. `$ttl` is a relative expiry time,
/// `$end` an absolute one, and `$now` one that has just passed at the gateway.
const ON_ANY_TYPE: [&str; 8] = [
    "PEXPIRE $a $ttl",
    "PEXPIRE $a $ttl NX",
    "PEXPIRE $a $ttl GT",
    "PEXPIREAT $a $end",
    "PEXPIREAT $a $now",
    "PERSIST $a",
    "RENAME $a $b",
    "COPY $a $b REPLACE",
];
const ON_STRINGS: [&str; 6] = [
    "INCR $a",
    "INCR $b",
    "SET $a $n KEEPTTL",
    "SET $a $n PX $ttl",
    "SET $a $n NX PXAT $end",
    "GETEX $a PX $ttl",
];
const ON_SETS: [&str; 3] = ["SADD $a $n x y", "SADD $b $n", "SPOP $a"];

/// The default has no commands.
#[derive(Clone, Debug, Default)]
pub(crate) struct Script {
    /// Each command with its `$ttl`. The keys are filled in.
    commands: Vec<(String, u64)>,
    pub keys: Vec<Key>,
}

impl Script {
    /// Draws a script on two strings or two sets.
    pub fn random(rng: &mut SimRng) -> Script {
        let (mut names, writes) = match rng.below(2) {
            0 => (["string-0", "string-1"], ON_STRINGS.as_slice()),
            _ => (["set-0", "set-1"], ON_SETS.as_slice()),
        };
        names.rotate_left(rng.index(2));
        let with_keys = |text: &str| text.replace("$a", names[0]).replace("$b", names[1]);
        let mut commands = Vec::new();
        // Half of the scripts begin like a rate limiter at the end of its window. Random commands alone
        // seldom write a key again after they have given it a near expiry time.
        if rng.below(2) == 0 {
            commands.extend([writes[0], "PEXPIREAT $a $end", writes[0]].map(|text| (with_keys(text), 1)));
        }
        for _ in 0..rng.between(1, COMMANDS_MAX) {
            let choices = [writes, &ON_ANY_TYPE][rng.index(2)];
            let text = with_keys(choices[rng.index(choices.len())]);
            let (least, most) = TTLS_MS[rng.index(TTLS_MS.len())];
            commands.push((text, rng.between(least, most)));
        }
        let used = names.into_iter().filter(|name| commands.iter().any(|(text, _)| text.contains(name)));
        let keys = used.map(|name| Key::new(name).expect("a short key")).collect();
        Script { commands, keys }
    }

    /// Runs as the call with this number. Returns what it has found and left in each of its keys.
    pub fn run(&self, number: usize, workspace: &mut Workspace) -> Result<Vec<KeyUse>, Halt> {
        let now_ms = workspace.now_ms();
        let mut uses = Vec::new();
        for key in &self.keys {
            uses.push(KeyUse { key: key.clone(), found: read(key, workspace)?, left: None });
        }
        for (text, ttl_ms) in &self.commands {
            let argument = |word| match word {
                "$n" => Bytes::from(number.to_string()),
                "$ttl" => ttl_ms.to_string().into(),
                "$end" => (now_ms + ttl_ms).to_string().into(),
                "$now" => now_ms.to_string().into(),
                word => word.to_owned().into(),
            };
            let arguments: Vec<Bytes> = text.split_whitespace().map(argument).collect();
            let action = anser_resp::parse(&arguments, now_ms).expect("a valid command");
            workspace.run(&KeyStep::try_from(action).expect("a command on keys"))?;
        }
        for key_use in &mut uses {
            key_use.left = read(&key_use.key, workspace)?;
        }
        Ok(uses)
    }
}

fn read(key: &Key, workspace: &mut Workspace) -> Result<Option<ExpiringValue>, Halt> {
    let Reply::Value(entry) = workspace.execute(key, Command::Key(KeyCommand::Read))? else {
        panic!("a read returns a value")
    };
    Ok(entry.map(|entry| ExpiringValue { value: entry.value.render(), expires_at_ms: entry.expires_at_ms }))
}
