//! The environment variables that choose the stores, Anser's variants and the length of a run.

use anser_benches::servers;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

const STORES: [&str; 4] = ["anser", "redis", "dynomite", "etcd"];
const TURNS_DEFAULT: u64 = 5;

/// The size and the participants of a run.
pub struct Settings {
    /// Whether this is `cargo test-benches`, which runs every row at a minimal size.
    pub is_test: bool,
    pub turns: u64,
    /// Overrides the duration of every row's turns.
    pub turn: Option<Duration>,
    /// Limits the loaded keys of every row.
    pub keys_max: u64,
    /// Anser's builds and configurations, starting with the default.
    pub variants: Vec<Variant>,
    pub has_redis: bool,
    pub has_dynomite: bool,
    pub has_etcd: bool,
}

/// A labelled binary and its settings.
#[derive(Default)]
pub struct Variant {
    pub name: String,
    binary: Option<PathBuf>,
    environment: Vec<(String, String)>,
}

impl Settings {
    /// Reads the environment. Panics if a value is invalid.
    pub fn from_environment(is_test: bool) -> Settings {
        let variable = |name: &str| std::env::var(name).ok();
        let stores = variable("BENCH_STORES").unwrap_or_else(|| STORES.join(","));
        let stores: Vec<&str> = stores.split(',').map(str::trim).collect();
        assert!(
            stores.contains(&"anser") && stores.iter().all(|store| STORES.contains(store)),
            "BENCH_STORES must list anser, and may add redis, dynomite and etcd, separated by commas"
        );
        let count = |name: &str| {
            let count = variable(name)?.parse::<u64>().ok().filter(|count| *count > 0);
            Some(count.unwrap_or_else(|| panic!("{name} must be a positive integer")))
        };
        let turn = variable("BENCH_SECONDS").map(|text| {
            let turn = text.parse().ok().and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
            turn.filter(|turn| !turn.is_zero()).expect("BENCH_SECONDS must be a positive number")
        });
        let mut variants = vec![Variant { name: "Anser".into(), ..Variant::default() }];
        let listed = variable("BENCH_VARIANTS").unwrap_or_default();
        variants.extend(listed.split(';').filter(|text| !text.trim().is_empty()).map(Variant::parse));
        Settings {
            is_test,
            keys_max: count("BENCH_KEYS").unwrap_or(u64::MAX),
            turns: count("BENCH_TURNS").unwrap_or(if is_test { 1 } else { TURNS_DEFAULT }),
            turn,
            variants,
            has_redis: stores.contains(&"redis"),
            has_dynomite: stores.contains(&"dynomite"),
            has_etcd: stores.contains(&"etcd"),
        }
    }
}

impl Variant {
    /// Parses `LABEL: WORD...`, where each word is a `NAME=VALUE` or the path of a binary.
    fn parse(text: &str) -> Variant {
        let (label, words) = text.split_once(':').expect(
            "BENCH_VARIANTS must look like `old: /path/to/anser; file log: ANSER_STORAGE_COMMIT_LOG=files`",
        );
        let mut variant = Variant { name: format!("Anser, {}", label.trim()), ..Variant::default() };
        for word in words.split_whitespace() {
            match word.split_once('=') {
                Some((name, value)) => variant.environment.push((name.into(), value.into())),
                None => variant.binary = Some(word.into()),
            }
        }
        if let Some(binary) = &variant.binary {
            assert!(binary.is_file(), "BENCH_VARIANTS names a missing file: {}", binary.display());
        }
        variant
    }

    /// The command that runs this variant. A row's memory limit overrides the variant's.
    pub fn command(&self, memory_bytes: Option<u64>) -> Command {
        let mut command = self.binary.as_ref().map_or_else(servers::binary, Command::new);
        command.envs(self.environment.iter().cloned());
        command.envs(memory_bytes.map(|bytes| ("ANSER_LIMITS_MEMORY", bytes.to_string())));
        command
    }
}
