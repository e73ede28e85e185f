//! Progress bars on stderr, shown only on a terminal.

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressFinish, ProgressStyle};
use std::io::IsTerminal;
use std::time::Duration;

/// The interval between the updates of a bar that shows time.
const TICK: Duration = Duration::from_millis(100);

/// A progress bar that counts items or bytes up to `length`, or a spinner if the length is unknown.
pub fn bar(label: &'static str, length: Option<u64>, in_bytes: bool) -> ProgressBar {
    if !std::io::stderr().is_terminal() {
        return ProgressBar::hidden();
    }
    let template = match (length, in_bytes) {
        (Some(_), true) => "{prefix} [{bar:40}] {bytes}/{total_bytes} {msg} {eta}",
        (Some(_), false) => "{prefix} [{bar:40}] {pos}/{len} {per_sec:0} {msg} {eta}",
        (None, true) => "{prefix} {spinner} {bytes} {msg}",
        (None, false) => "{prefix} {spinner} {pos} {per_sec:0} {msg}",
    };
    let bar = ProgressBar::with_draw_target(length, ProgressDrawTarget::stderr());
    let style = ProgressStyle::with_template(template);
    bar.set_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()).progress_chars("=> "));
    bar.set_prefix(label);
    bar
}

/// Awaits `work`, which takes about `duration`, behind a bar that shows the time. The bar is then cleared.
pub async fn timed<T>(label: &'static str, duration: Duration, work: impl Future<Output = T>) -> T {
    // This draw target is hidden unless stderr is a terminal.
    let bar = ProgressBar::with_draw_target(Some(duration.as_millis() as u64), ProgressDrawTarget::stderr());
    let style = ProgressStyle::with_template("{prefix} [{bar:40}] {elapsed}");
    let style = style.unwrap_or_else(|_| ProgressStyle::default_bar()).progress_chars("=> ");
    let bar = bar.with_style(style).with_prefix(label).with_finish(ProgressFinish::AndClear);
    let mut work = std::pin::pin!(work);
    loop {
        bar.set_position(bar.elapsed().min(duration).as_millis() as u64);
        if let Ok(result) = tokio::time::timeout(TICK, &mut work).await {
            return result;
        }
    }
}

/// A progress bar for keys whose number is unknown, but whose completed share is known. Cleared on drop.
pub struct ShareBar(ProgressBar);

impl ShareBar {
    /// The resolution of the share.
    const STEPS: u32 = 1_000_000;

    pub fn new(label: String) -> ShareBar {
        // This draw target is hidden unless stderr is a terminal.
        let bar = ProgressBar::with_draw_target(Some(ShareBar::STEPS.into()), ProgressDrawTarget::stderr());
        let style = ProgressStyle::with_template("{prefix} [{bar:40}] {percent}% {msg} {eta} left");
        let style = style.unwrap_or_else(|_| ProgressStyle::default_bar()).progress_chars("=> ");
        ShareBar(bar.with_style(style).with_prefix(label))
    }

    /// Shows that `keys` keys make up `share`, which is from 0 to 1.
    pub fn set(&self, share: f64, keys: u64) {
        if !self.0.is_hidden() {
            self.0.set_position((share * f64::from(ShareBar::STEPS)) as u64);
            let rate = keys as f64 / self.0.elapsed().as_secs_f64().max(f64::EPSILON);
            self.0.set_message(format!("{keys} keys, {rate:.0} keys/s,"));
        }
    }
}

impl Drop for ShareBar {
    fn drop(&mut self) {
        self.0.finish_and_clear();
    }
}
