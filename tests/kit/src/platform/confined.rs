//! Runs programs under seccomp filters built from the shipped systemd unit.
//!
//! The unit's restrictions on directories, users and devices are not reproduced, since they need systemd.

use seccompiler::{BpfProgram, TargetArch, apply_filter, compile_from_json};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::process::{Child, Command};

/// The path of the shipped unit.
const UNIT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../deploy/anser.service");
const GROUPS: &str = include_str!("system_calls.txt");
const EPERM: u32 = 1;
const EAFNOSUPPORT: u32 = 97;

/// Starts a program under the filters of the shipped unit.
pub fn spawn_confined(mut command: Command) -> Child {
    let unit = std::fs::read_to_string(UNIT).expect("the unit");
    // The system call filter comes last, since it forbids installing further filters.
    let filters =
        [address_families(&unit), system_calls(&unit)].map(|filter| compile(&filter).expect("a filter"));
    // A filter applies to the calling thread and to every process that the thread spawns.
    let confined = std::thread::spawn(move || {
        for filter in &filters {
            apply_filter(filter).expect("the filter is installed");
        }
        command.spawn().expect("the program starts")
    });
    confined.join().expect("the thread ends")
}

fn compile(filter: &Value) -> Option<BpfProgram> {
    let arch =
        TargetArch::try_from(std::env::consts::ARCH).expect("an architecture that seccompiler supports");
    let filters = json!({ "all": filter }).to_string();
    compile_from_json(filters.as_bytes(), arch).ok()?.remove("all")
}

/// The values that a unit gives a key, in order.
fn values<'a>(unit: &'a str, key: &str) -> Vec<&'a str> {
    unit.lines()
        .filter_map(|line| line.split_once('='))
        .filter(|(is, _)| *is == key)
        .map(|(_, value)| value)
        .collect()
}

/// `SystemCallFilter`: the first line is an allow list; later lines add to it or, with `~`, remove from it.
fn system_calls(unit: &str) -> Value {
    let groups = groups();
    let mut allowed = BTreeSet::new();
    for value in values(unit, "SystemCallFilter") {
        let taken_away = value.strip_prefix('~');
        assert!(taken_away.is_none() || !allowed.is_empty(), "the first line must be an allow list");
        for word in taken_away.unwrap_or(value).split_whitespace() {
            assert!(word.starts_with('@') || is_known(word), "there is no system call {word}");
            let mut named = BTreeSet::new();
            expand(word, &groups, &mut named);
            match taken_away {
                Some(_) => allowed.retain(|call| !named.contains(call)),
                None => allowed.extend(named),
            }
        }
    }
    let refused = match values(unit, "SystemCallErrorNumber").as_slice() {
        [] => json!("kill_process"),
        ["EPERM"] => json!({ "errno": EPERM }),
        other => panic!("unsupported SystemCallErrorNumber {other:?}"),
    };
    // Groups list the calls of all architectures. Like systemd, skip those that this one lacks.
    let rules: Vec<Value> =
        allowed.into_iter().filter(|call| is_known(call)).map(|call| json!({ "syscall": call })).collect();
    json!({ "mismatch_action": refused, "match_action": "allow", "filter": rules })
}

/// `RestrictAddressFamilies`: allows only sockets of the listed families.
fn address_families(unit: &str) -> Value {
    let number = |family: &str| match family {
        "AF_UNIX" => 1,
        "AF_INET" => 2,
        "AF_INET6" => 10,
        other => panic!("unsupported address family {other}"),
    };
    let allowed = values(unit, "RestrictAddressFamilies").into_iter().flat_map(str::split_whitespace);
    let is_none_of: Vec<Value> = allowed
        .map(|family| json!({ "index": 0, "type": "dword", "op": "ne", "val": number(family) }))
        .collect();
    json!({
        "mismatch_action": "allow", "match_action": { "errno": EAFNOSUPPORT },
        "filter": [{ "syscall": "socket", "args": is_none_of }],
    })
}

/// Whether the system call exists on this architecture.
fn is_known(call: &str) -> bool {
    let alone = json!({ "mismatch_action": "allow", "match_action": "log", "filter": [{ "syscall": call }] });
    compile(&alone).is_some()
}

fn groups() -> BTreeMap<&'static str, Vec<&'static str>> {
    let mut groups: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    let mut group = "";
    for word in GROUPS.lines().filter(|line| !line.starts_with('#')).flat_map(str::split_whitespace) {
        match word.strip_suffix(':') {
            Some(name) => group = name,
            None => groups.entry(group).or_default().push(word),
        }
    }
    groups
}

fn expand<'a>(word: &'a str, groups: &BTreeMap<&str, Vec<&'a str>>, into: &mut BTreeSet<&'a str>) {
    if !word.starts_with('@') {
        into.insert(word);
        return;
    }
    for inner in groups.get(word).unwrap_or_else(|| panic!("{word} is not in system_calls.txt")) {
        expand(inner, groups, into);
    }
}
