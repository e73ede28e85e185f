//! Command-line handling for the benchmarks that do not use criterion.

/// The run mode that cargo's arguments select.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// `cargo bench`: a full measurement.
    Measure,
    /// `cargo test-benches`: every case once, at minimal size.
    Test,
    /// `cargo bench -- FILTER`, where no filter matches this benchmark's name.
    Skip,
}

impl Mode {
    /// Parses the process arguments for the benchmark called `name`, and prints a note if it is skipped.
    pub fn from_args(name: &str) -> Mode {
        let mode = Mode::of(name);
        if mode == Mode::Skip {
            println!("{name}: skipped by the filter");
        }
        mode
    }

    /// The same without the note.
    pub fn of(name: &str) -> Mode {
        let args: Vec<String> = std::env::args().skip(1).collect();
        let has = |flag: &str| args.iter().any(|word| word == flag);
        let mut filters = args.iter().filter(|word| !word.starts_with('-')).peekable();
        if filters.peek().is_some() && !filters.any(|word| name.contains(word.as_str())) {
            Mode::Skip
        } else if has("--bench") && !has("--test") {
            Mode::Measure
        } else {
            Mode::Test
        }
    }
}
