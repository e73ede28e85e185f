//! The environment variables that size the growth benchmark.

use std::time::Duration;

/// 1 and 10 million keys, then 1 and 10 GB.
const SIZES_DEFAULT: &str = "1000000x100,10000000x100,100000x10000,1000000x10000";
const SIZES_TEST: &str = "20x100,10x10000";

/// The data of one cluster.
#[derive(Clone, Copy)]
pub struct Size {
    pub keys: u64,
    pub value_bytes: usize,
}

/// The sizes and phases of a run; see `main.rs`.
pub struct Settings {
    pub sizes: Vec<Size>,
    /// The arguments of `anser dev`.
    pub dev_args: &'static [&'static str],
    /// The share of the keys that is overwritten at full speed.
    pub overwritten_percent: u64,
    /// The duration of the moderate load, and of the idle phase.
    pub phase: Duration,
    /// The keys that are deleted for tombstone GC.
    pub deletes: u64,
    /// The wait before disk use is measured.
    pub rest: Duration,
}

impl Settings {
    /// Reads the environment. Panics if a value is invalid.
    pub fn from_environment(is_test: bool) -> Settings {
        let default_sizes = if is_test { SIZES_TEST } else { SIZES_DEFAULT };
        let sizes = std::env::var("GROWTH_SIZES").unwrap_or_else(|_| default_sizes.into());
        let sizes: Option<Vec<Size>> = sizes.split(',').map(Size::parse).collect();
        Settings {
            sizes: sizes.expect("GROWTH_SIZES must list keys and value sizes, like 1000x100,10000x100"),
            dev_args: match number("GROWTH_NODES", 1) {
                1 => &["--no-restart", "--nodes", "1"],
                3 => &["--no-restart", "--nodes", "3"],
                _ => panic!("GROWTH_NODES must be 1 or 3"),
            },
            overwritten_percent: number("GROWTH_OVERWRITE_PERCENT", 10),
            phase: Duration::from_secs(number("GROWTH_SECONDS", if is_test { 1 } else { 60 }).max(1)),
            deletes: number("GROWTH_DELETES", if is_test { 0 } else { 10_000 }),
            rest: Duration::from_secs(number("GROWTH_REST_SECONDS", 0)),
        }
    }
}

impl Size {
    fn parse(text: &str) -> Option<Size> {
        let (keys, value_bytes) = text.trim().split_once('x')?;
        let size = Size { keys: keys.parse().ok()?, value_bytes: value_bytes.parse().ok()? };
        (size.keys > 0 && size.value_bytes > 0).then_some(size)
    }
}

fn number(name: &str, default: u64) -> u64 {
    let Ok(text) = std::env::var(name) else { return default };
    text.parse().unwrap_or_else(|_| panic!("{name} must be an integer"))
}
