//! Tests that histogram samples are drained without scrapes.

use super::run_upkeep;
use metrics::{Recorder, histogram, with_local_recorder};
use metrics_exporter_prometheus::PrometheusBuilder;
use std::time::Duration;

const SAMPLES: u64 = 4_000_000;
const SAMPLE_BYTES: u64 = 8;
const TRIES: u64 = 10;

fn resident_bytes() -> u64 {
    anser_gateway::platform::usage().unwrap().resident_kib << 10
}

#[tokio::test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs the resident size")]
async fn memory_does_not_grow_without_scrapes() {
    let recorder = PrometheusBuilder::new().set_buckets(&[1.0, 2.0]).unwrap().build_recorder();
    let page = recorder.handle();
    let upkeep = tokio::spawn(run_upkeep(page.clone(), Duration::from_millis(1)));
    let samples = with_local_recorder(&recorder as &dyn Recorder, || histogram!("samples"));
    // Concurrent tests sometimes grow the process, but leaked samples would grow it on every try.
    let mut grown = Vec::new();
    for times in 1..=TRIES {
        let before = resident_bytes();
        for sample in 0..SAMPLES {
            samples.record(1.5);
            if sample % 50_000 == 0 {
                tokio::time::sleep(Duration::from_millis(2)).await;
            }
        }
        grown.push(resident_bytes().saturating_sub(before));
        if grown.last().is_some_and(|grown| *grown < SAMPLES * SAMPLE_BYTES / 4) {
            upkeep.abort();
            assert!(
                page.render().contains(&format!("samples_count {}", times * SAMPLES)),
                "{}",
                page.render()
            );
            return;
        }
    }
    panic!("{grown:?} bytes");
}
