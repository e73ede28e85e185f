//! Puts in batches of the HTTP API, compared with single puts, on one connection.

use crate::bench::{Bench, Operation};
use anser_benches::load;
use anser_testkit::api_client::Http;
use std::cell::RefCell;
use std::net::Ipv4Addr;
use std::rc::Rc;

const BATCH_PUTS: u64 = 100;
const LINEARIZABLE: &str = "linearizable";

pub async fn measure(bench: &Bench) {
    bench.servers.create_linearizable(LINEARIZABLE);
    for keyspace in ["default", LINEARIZABLE] {
        let [single, batch] = bench.compare(1, single_put(bench, keyspace), batch(bench, keyspace)).await;
        println!("puts in the keyspace {keyspace}\n  single: {single}\n  batches of {BATCH_PUTS}: {batch}");
        println!("  ratio: {:.1} (target 5)", BATCH_PUTS as f64 * batch.per_second / single.per_second);
    }
}

/// The client blocks, which is harmless with one request in flight.
fn connect(bench: &Bench) -> Rc<RefCell<Http>> {
    Rc::new(RefCell::new(Http::open((Ipv4Addr::LOCALHOST, bench.servers.http_port(0)).into())))
}

fn single_put(bench: &Bench, keyspace: &'static str) -> impl Operation + use<> {
    let http = connect(bench);
    async move |n| {
        let path = format!("kv/{keyspace}/single{n}?timeout=30s");
        http.borrow_mut().put(&path, &[], &load::value(n)).expect(200);
        Ok(())
    }
}

fn batch(bench: &Bench, keyspace: &'static str) -> impl Operation + use<> {
    let http = connect(bench);
    async move |n| {
        let value = String::from_utf8_lossy(&load::value(n)).into_owned();
        let put = |at| format!(r#"{{"op":"put","key":"batch{n}-{at}","value":"{value}"}}"#);
        let puts: Vec<String> = (0..BATCH_PUTS).map(put).collect();
        let body = format!(r#"{{"operations":[{}]}}"#, puts.join(","));
        let line = format!("POST /v1/batch/{keyspace}?timeout=30s");
        let response = http.borrow_mut().call(&line, &[], body.as_bytes()).expect(200);
        let results = String::from_utf8_lossy(&response.body);
        let succeeded = results.matches(r#""status":200"#).count() as u64;
        if succeeded == BATCH_PUTS { Ok(()) } else { Err(results.into_owned()) }
    }
}
