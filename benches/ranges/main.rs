//! Measures range queries, watches and the HTTP API on three local node processes, as ratios within one run.
//!
//! Run with `cargo measure ranges`; `latest`, `fill`, `watch`, `changes`, `http` or `batch` selects one part.
//! Targets are printed next to the results but not enforced.
//!
//! Two operations whose throughput is compared take five alternating turns, and the median turn of each
//! counts. Each part's module describes its operations.

mod batches;
mod bench;
mod changes;
mod groups;
mod http;
mod watches;

use anser_benches::mode::Mode;
use bench::Bench;

fn main() {
    run("latest", groups::latest);
    run("fill", groups::fill);
    run("watch", watches::measure);
    run("changes", changes::measure);
    run("http", http::measure);
    run("batch", batches::measure);
}

/// Runs one part on a new cluster.
fn run(name: &str, part: impl AsyncFnOnce(&Bench)) {
    let mode = Mode::from_args(&format!("ranges {name}"));
    if mode != Mode::Skip {
        anser_testkit::block_on(async {
            let bench = Bench::start(mode).await;
            part(&bench).await;
            bench.client.close().await;
            bench.servers.stop();
        });
    }
}
