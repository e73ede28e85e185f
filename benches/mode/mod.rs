//! Command-line handling for the benchmarks that do not use criterion.

/// The run mode that cargo's arguments select.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Asked {
    /// `cargo bench`: a full measurement.
    Measure,
    /// `cargo test --benches`: every case once, at minimal size.
    Test,
    /// `cargo bench -- FILTER`, where no filter matches this benchmark's name.
    Nothing,
}

impl Asked {
    /// Parses the process arguments for the benchmark called `name`.
    pub fn of_arguments(name: &str) -> Asked {
        let words: Vec<String> = std::env::args().skip(1).collect();
        let has = |flag: &str| words.iter().any(|word| word == flag);
        let mut filters = words.iter().filter(|word| !word.starts_with('-')).peekable();
        if filters.peek().is_some() && !filters.any(|word| name.contains(word.as_str())) {
            println!("{name}: skipped by the filter");
            Asked::Nothing
        } else if has("--bench") && !has("--test") {
            Asked::Measure
        } else {
            Asked::Test
        }
    }
}
