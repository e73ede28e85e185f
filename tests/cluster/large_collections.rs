//! Collections beyond 1 MiB work through every interface, survive every way of copying data, and leave no
//! page behind.

mod copies;
mod gateway;
mod streams;

use anser_testkit::{READY_WITHIN, TestCluster, wait_for};

/// This many elements of [`ELEMENT_BYTES`] exceed the 4 MiB that one command can copy.
const LARGE: usize = 220;
const ELEMENT_BYTES: usize = 20_000;

/// An element that sorts by its number.
fn element(number: usize) -> String {
    format!("{number:06}{}", ".".repeat(ELEMENT_BYTES - 6))
}

fn pages(cluster: &TestCluster, keyspace: &str) -> usize {
    cluster.cli(&format!("scan {keyspace} --count --pages")).exits(0).text().trim().parse().unwrap()
}

fn await_no_pages(cluster: &TestCluster, keyspace: &str) {
    wait_for("all pages are deleted", READY_WITHIN, || pages(cluster, keyspace) == 0);
}
