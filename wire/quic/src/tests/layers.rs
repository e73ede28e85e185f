//! Checks the table of layers in `lib.rs`: it lists every module, and each uses only those before it.

use std::fs;

fn read(module: &str) -> Option<String> {
    fs::read_to_string(format!("{}/src/{}.rs", env!("CARGO_MANIFEST_DIR"), module.replace("::", "/"))).ok()
}

/// The modules in the table, in order, with `a::{b, c}` expanded.
fn table() -> Vec<String> {
    let lib = read("lib").unwrap();
    let rows = lib.lines().filter(|line| line.starts_with("//! | "));
    let expand = |cell: &str| -> Vec<String> {
        let (prefix, names) = cell.trim_end_matches('}').split_once('{').unwrap_or(("", cell));
        names.split(", ").map(|name| format!("{prefix}{name}")).collect()
    };
    rows.flat_map(|row| row.split('`').skip(1).step_by(2)).flat_map(expand).collect()
}

/// The modules that `source` declares, with each directory replaced by its modules.
fn declared(prefix: &str, source: &str) -> Vec<String> {
    let lines = source.lines().map(|line| line.trim_start_matches("pub(crate) "));
    let names = lines.filter_map(|line| line.strip_prefix("mod ")?.strip_suffix(';'));
    let expand = |name| match read(&format!("{prefix}{name}::mod")) {
        Some(directory) => declared(&format!("{prefix}{name}::"), &directory),
        None => vec![format!("{prefix}{name}")],
    };
    names.filter(|name| *name != "tests").flat_map(expand).collect()
}

#[test]
fn a_module_uses_only_those_before_it() {
    let modules = table();
    for module in declared("", &read("lib").unwrap()) {
        assert!(modules.contains(&module), "{module} is not in the table");
    }
    for (at, module) in modules.iter().enumerate() {
        for used in read(module).unwrap().split("crate::").skip(1) {
            let is_used =
                |later: &&String| used.strip_prefix(*later).is_some_and(|rest| rest.starts_with([':', ';']));
            assert_eq!(modules[at + 1..].iter().find(is_used), None, "{module} uses a later module");
        }
    }
}
