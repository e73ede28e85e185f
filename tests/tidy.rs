//! Checks the architecture and code style: dependencies between crates and modules, file headers, and the
//! length of files, functions and comment lines.
//!
//! Exceptions are listed in this file and in `tidy/layers.rs`, each with its reason.

mod tidy {
    pub mod imports;
    pub mod invariants;
    pub mod layers;
}

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use tidy::{imports, layers};

/// Each workspace crate, and the workspace crates that it may depend on.
const ALLOWED_DEPENDENCIES: [(&str, &[&str]); 27] = [
    ("anser-model", &[]),
    ("anser-proto", &["anser-model"]),
    ("anser-quic", &["anser-model", "anser-proto"]),
    ("anser-client", &["anser-model", "anser-proto", "anser-quic"]),
    ("anser-issuer", &["anser-model", "anser-proto", "anser-quic"]),
    ("anser-resp", &["anser-model"]),
    ("anser-evaluator", &["anser-model", "anser-proto", "anser-resp"]),
    ("anser-script", &["anser-model", "anser-resp", "anser-evaluator"]),
    (
        "anser-gateway",
        &["anser-model", "anser-proto", "anser-quic", "anser-resp", "anser-script", "anser-evaluator"],
    ),
    ("anser-machine", &["anser-model", "anser-proto"]),
    ("anser-storage", &["anser-model", "anser-machine"]),
    ("anser-membership", &["anser-model", "anser-proto", "anser-machine", "anser-storage"]),
    ("anser-coordinator", &["anser-model", "anser-proto", "anser-machine", "anser-storage"]),
    ("anser-replica", &["anser-model", "anser-proto", "anser-machine", "anser-storage"]),
    ("anser-compactor", &["anser-model", "anser-proto", "anser-machine", "anser-storage"]),
    ("anser-syncer", &["anser-model", "anser-proto", "anser-machine"]),
    ("anser-hints", &["anser-model", "anser-proto", "anser-machine"]),
    ("anser-host", &["anser-model", "anser-proto", "anser-machine"]),
    ("anser-disk", &["anser-model", "anser-proto", "anser-machine", "anser-storage"]),
    (
        "anser-sim",
        &[
            "anser-model",
            "anser-proto",
            "anser-machine",
            "anser-storage",
            "anser-membership",
            "anser-coordinator",
            "anser-replica",
            "anser-compactor",
            "anser-syncer",
            "anser-hints",
            "anser-resp",
            "anser-evaluator",
        ],
    ),
    (
        "anser-node",
        &[
            "anser-model",
            "anser-proto",
            "anser-quic",
            "anser-machine",
            "anser-storage",
            "anser-membership",
            "anser-coordinator",
            "anser-replica",
            "anser-compactor",
            "anser-syncer",
            "anser-hints",
            "anser-host",
            "anser-disk",
            "anser-gateway",
            "anser-issuer",
        ],
    ),
    (
        "anser-cli",
        &[
            "anser-model",
            "anser-proto",
            "anser-quic",
            "anser-client",
            "anser-issuer",
            "anser-storage",
            "anser-node",
        ],
    ),
    // The simulator is optional, for the tests of the feature `all-tests`.
    ("anser", &["anser-cli", "anser-node", "anser-sim"]),
    ("anser-features", &["anser-client", "anser-compactor", "anser-storage"]),
    ("anser-testing", &["anser-proto", "anser-quic", "anser-client", "anser-node"]),
    ("anser-testkit", &["anser-client", "anser-node"]),
    ("anser-benches", &["anser-cli", "anser-client", "anser-node", "anser-testkit"]),
];

/// External crates, and the only workspace crates that may depend on them.
const RESERVED: [(&str, &[&str]); 11] = [
    ("quinn", &["anser-quic"]),
    ("rustls", &["anser-quic", "anser-gateway", "anser-issuer", "anser-cli"]),
    ("mlua", &["anser-script"]),
    ("rcgen", &["anser-quic", "anser-issuer"]),
    ("actix", &["anser-host"]),
    ("actix-rt", &["anser-host"]),
    ("sled", &["anser-disk"]),
    ("axum", &["anser-gateway", "anser-node"]),
    ("clap", &["anser-cli", "anser-sim"]),
    ("anyhow", &["anser-node", "anser-cli", "anser"]),
    (
        "tokio",
        &[
            "anser-quic",
            "anser-client",
            "anser-host",
            "anser-script",
            "anser-disk",
            "anser-gateway",
            "anser-issuer",
            "anser-node",
            "anser-cli",
            "anser-features",
            "anser-testing",
            "anser-testkit",
            "anser-benches",
        ],
    ),
];

/// The `no_std` crates, which cannot use clocks, sockets, files, threads or executors.
const PURE: [&str; 10] = [
    "wire/model",
    "wire/proto",
    "actors/machine",
    "actors/storage",
    "actors/membership",
    "actors/coordinator",
    "actors/replica",
    "actors/compactor",
    "actors/syncer",
    "actors/hints",
];

/// Maximum length of a file, including its tests.
const FILE_LINES_MAX: usize = 500;
/// The files that may be longer, and why.
const LONG_FILES: [(&str, &str); 0] = [];
/// Maximum length of a function.
const FUNCTION_LINES_MAX: usize = 80;
/// The functions that may be longer, and why.
const LONG_FUNCTIONS: [(&str, &str); 0] = [];
/// Maximum width of a comment line: rustfmt's `max_width`, which it does not apply to comments.
const COMMENT_COLUMNS_MAX: usize = 110;

fn root() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR"))
}

fn sources() -> Vec<PathBuf> {
    let mut directories: Vec<PathBuf> =
        ["wire", "actors", "node", "tests", "benches"].map(|dir| root().join(dir)).into();
    let mut files = Vec::new();
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(&directory).into_iter().flatten().flatten() {
            let path = entry.path();
            if path.is_dir() && path.file_name().is_some_and(|name| name != "target") {
                directories.push(path);
            } else if path.extension().is_some_and(|extension| extension == "rs") {
                files.push(path);
            }
        }
    }
    files.sort();
    assert!(files.len() > 50, "the sources were not found");
    files
}

fn relative(path: &Path) -> String {
    path.strip_prefix(root()).unwrap_or(path).display().to_string()
}

/// Cargo's description of the workspace.
fn metadata() -> serde_json::Value {
    let output = Command::new(env!("CARGO"))
        .args(["metadata", "--format-version", "1", "--no-deps", "--offline"])
        .current_dir(root())
        .output()
        .expect("cargo runs");
    serde_json::from_slice(&output.stdout).expect("cargo metadata prints JSON")
}

/// The dependencies of each workspace package, excluding dev-dependencies.
fn dependencies() -> BTreeMap<String, BTreeSet<String>> {
    let metadata = metadata();
    let packages = metadata["packages"].as_array().expect("packages");
    packages
        .iter()
        .map(|package| {
            let used = package["dependencies"].as_array().expect("dependencies").iter();
            let used = used.filter(|dependency| dependency["kind"] != "dev");
            let names = used.map(|dependency| dependency["name"].as_str().expect("a name").to_owned());
            (package["name"].as_str().expect("a name").to_owned(), names.collect())
        })
        .collect()
}

#[test]
fn crates_have_only_allowed_dependencies() {
    let dependencies = dependencies();
    let allowed_by_package: BTreeMap<&str, &[&str]> = ALLOWED_DEPENDENCIES.into();
    for (package, used) in &dependencies {
        let allowed = allowed_by_package
            .get(package.as_str())
            .unwrap_or_else(|| panic!("{package} is missing from ALLOWED_DEPENDENCIES"));
        for dependency in used.iter().filter(|dependency| dependency.starts_with("anser")) {
            assert!(allowed.contains(&dependency.as_str()), "{package} must not depend on {dependency}");
        }
        for (reserved, owners) in RESERVED {
            let forbidden = used.contains(reserved) && !owners.contains(&package.as_str());
            assert!(!forbidden, "{package} must not depend on {reserved}; only {owners:?} may");
        }
    }
    for package in allowed_by_package.keys() {
        assert!(dependencies.contains_key(*package), "{package} in ALLOWED_DEPENDENCIES does not exist");
    }
}

/// Otherwise the README's `cargo run` fails.
#[test]
fn only_the_product_sets_default_run() {
    let metadata = metadata();
    let packages = metadata["packages"].as_array().expect("packages");
    let defaults: Vec<&str> = packages.iter().filter_map(|package| package["default_run"].as_str()).collect();
    assert_eq!(defaults, ["anser"]);
}

/// Most libraries set `doctest = false`, since rustdoc takes seconds to find that they have no examples.
#[test]
fn libraries_with_examples_run_their_doctests() {
    let metadata = metadata();
    let sources = sources();
    let packages = metadata["packages"].as_array().expect("packages");
    let targets = packages.iter().flat_map(|package| package["targets"].as_array().expect("targets"));
    for library in targets.filter(|target| target["kind"][0] == "lib" && target["doctest"] == false) {
        let src = Path::new(library["src_path"].as_str().expect("a path")).parent().expect("a directory");
        for path in sources.iter().filter(|path| path.starts_with(src)) {
            let text = fs::read_to_string(path).expect("a source file");
            let fences = text.lines().filter(|line| line.contains("/// ```") || line.contains("//! ```"));
            let has_example = fences.step_by(2).any(|opening| !opening.ends_with("```text"));
            assert!(!has_example, "{} has an example; remove its crate's `doctest = false`", relative(path));
        }
    }
}

#[test]
fn pure_crates_are_no_std() {
    for directory in PURE {
        let text = fs::read_to_string(root().join(directory).join("src/lib.rs")).expect("lib.rs");
        assert!(text.contains("#![cfg_attr(not(test), no_std)]"), "{directory} is not no_std");
    }
}

#[test]
fn every_file_has_a_header_and_is_short() {
    let exceptions: BTreeMap<&str, &str> = LONG_FILES.into();
    for path in sources() {
        let text = fs::read_to_string(&path).expect("a source file");
        let name = relative(&path);
        assert!(text.starts_with("//!"), "{name} does not start with a module comment (//!)");
        let lines = text.lines().count();
        let allowed = lines <= FILE_LINES_MAX || exceptions.contains_key(name.as_str());
        assert!(allowed, "{name} has {lines} lines; the limit is {FILE_LINES_MAX}");
    }
}

#[test]
fn functions_are_short() {
    let exceptions: BTreeMap<&str, &str> = LONG_FUNCTIONS.into();
    for path in sources() {
        let text = fs::read_to_string(&path).expect("a source file");
        let mut current: Option<(usize, usize, String)> = None;
        for (number, line) in text.lines().enumerate() {
            let indent = line.len() - line.trim_start().len();
            match &current {
                Some((start, at, name)) if indent == *at && line.trim_start().starts_with('}') => {
                    let lines = number - start + 1;
                    let function = format!("{}::{name}", relative(&path));
                    let allowed = lines <= FUNCTION_LINES_MAX || exceptions.contains_key(function.as_str());
                    assert!(allowed, "{function} has {lines} lines; the limit is {FUNCTION_LINES_MAX}");
                    current = None;
                }
                Some(_) => {}
                None => current = function_name(line).map(|name| (number, indent, name)),
            }
        }
    }
}

/// The name of the function whose signature starts on this line, unless the function also ends on it.
fn function_name(line: &str) -> Option<String> {
    let code = line.trim_start();
    let (before, after) = code.split_once("fn ")?;
    let modifiers = ["pub", "pub(crate)", "pub(super)", "async", "const"];
    let is_signature = before.split_whitespace().all(|word| modifiers.contains(&word));
    let ends_here = code.ends_with('}') || code.ends_with(';');
    let name = after.split(['(', '<']).next()?;
    (is_signature && !ends_here).then(|| name.to_owned())
}

#[test]
fn every_actor_is_in_the_readme() {
    let table = fs::read_to_string(root().join("actors/README.md")).expect("actors/README.md");
    for entry in fs::read_dir(root().join("actors")).expect("actors/").flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        if entry.path().join("Cargo.toml").exists() {
            assert!(table.contains(&format!("`{name}`")), "actors/README.md does not mention `{name}`");
        }
    }
}

#[test]
fn code_has_no_todo_or_debug_macros() {
    let words = ["todo!(", "unimplemented!(", "dbg!("].map(str::to_owned);
    for path in sources().into_iter().filter(|path| !path.ends_with("tests/tidy.rs")) {
        let text = fs::read_to_string(&path).expect("a source file");
        for word in &words {
            assert!(!text.contains(word.as_str()), "{} has {word}", relative(&path));
        }
    }
}

/// In the product, only a crate's `platform` module may use what macOS lacks.
#[test]
fn linux_calls_are_in_platform_modules() {
    let words =
        ["\"/proc", "\"proc/", "\"/sys", "os::linux", "rustix::thread", "preadv2", "fadvise", "Boottime"];
    let is_product = |name: &str| !name.starts_with("tests/") && !name.starts_with("benches/");
    for name in sources().iter().map(|path| relative(path)) {
        if is_product(&name) && !name.contains("/src/platform") {
            let text = fs::read_to_string(root().join(&name)).expect("a source file");
            for word in words {
                assert!(!text.contains(word), "{name} has {word}; move the call to the crate's `platform`");
            }
        }
    }
}

#[test]
fn comments_fit_the_line_width() {
    let mut too_wide = Vec::new();
    for path in sources() {
        let text = fs::read_to_string(&path).expect("a source file");
        for (line, number) in text.lines().zip(1..) {
            if line.trim_start().starts_with("//") && line.chars().count() > COMMENT_COLUMNS_MAX {
                too_wide.push(format!("{}:{number}", relative(&path)));
            }
        }
    }
    assert!(too_wide.is_empty(), "comments over {COMMENT_COLUMNS_MAX} columns:\n{}", too_wide.join("\n"));
}

/// The imports of all libraries in the workspace.
fn library_imports() -> BTreeSet<imports::Import> {
    let metadata = metadata();
    let packages = metadata["packages"].as_array().expect("packages");
    let targets = packages.iter().flat_map(|package| package["targets"].as_array().expect("targets"));
    let roots: BTreeMap<&str, &Path> = targets
        .filter(|target| target["kind"][0] == "lib")
        .filter_map(|target| Some((target["name"].as_str()?, Path::new(target["src_path"].as_str()?))))
        .filter(|(_, root)| root.ends_with("src/lib.rs"))
        .collect();
    let names: Vec<&str> = roots.keys().copied().collect();
    let read = |name: &str, file: &str| fs::read_to_string(roots[name].with_file_name(file)).ok();
    let imports = imports::of_libraries(&names, read);
    for name in names {
        assert!(imports.iter().any(|import| import.from[0] == name), "no imports were found in {name}");
    }
    imports
}

#[test]
fn sibling_modules_have_no_import_cycles() {
    let problems: Vec<String> = imports::cyclic(&library_imports()).iter().map(ToString::to_string).collect();
    assert!(problems.is_empty(), "these imports are part of a cycle:\n{}", problems.join("\n"));
}

#[test]
fn core_imports_no_feature() {
    let problems = layers::violations(&library_imports());
    assert!(problems.is_empty(), "the core must import no feature:\n{}", problems.join("\n"));
}

#[test]
fn statements_bind_one_value() {
    let mut problems = Vec::new();
    // The programs of past releases are frozen.
    for path in sources().iter().filter(|path| !relative(path).starts_with("tests/releases/0.")) {
        let text = fs::read_to_string(path).expect("a source file");
        let mut rest = text.as_str();
        for (line, number) in text.split_inclusive('\n').zip(1..) {
            if unpacks_tuple_literal(rest.trim_start_matches(' ')) {
                problems.push(format!("{}:{number}", relative(path)));
            }
            rest = &rest[line.len()..];
        }
    }
    assert!(problems.is_empty(), "use one `let` for each value:\n{}", problems.join("\n"));
}

/// Whether `code` starts with a statement like `let (a, b) = (x, y);`. With `else`, it is a joint test of
/// several values, which is allowed.
fn unpacks_tuple_literal(code: &str) -> bool {
    let value = code.strip_prefix("let (").and_then(|rest| rest.split_once('='));
    let Some(elements) = value.and_then(|(_, value)| value.trim_start().strip_prefix('(')) else {
        return false;
    };
    let mut depth = 1;
    let closes_tuple = |char| {
        depth += i32::from(char == '(') - i32::from(char == ')');
        depth == 0
    };
    elements.split_once(closes_tuple).is_some_and(|(_, after)| after.starts_with(';'))
}

#[test]
fn only_tuple_literals_count_as_several_values() {
    assert!(unpacks_tuple_literal("let (a, b) = (x, y);"));
    assert!(unpacks_tuple_literal("let (a, mut b): (u8, _) =\n    (f(x), [0; 2]);"));

    assert!(!unpacks_tuple_literal("let pair = (x, y);"));
    assert!(!unpacks_tuple_literal("let (a, b) = split(x, y);"));
    assert!(!unpacks_tuple_literal("let (a, b) = (self.split)(x, y);"));
    assert!(!unpacks_tuple_literal("let (Some(a), Some(b)) = (x, y) else { return };"));
}
