//! Streams and sketches survive every way of copying data.

use crate::redis::{Connection, Gateways, LINEARIZABLE, PATIENT, Reply};
use anser_client::ErrorKind;
use anser_testkit::{CommandOutput, READY_WITHIN, Setup, TestCluster, block_on};
use serde_json::{Value, json};

/// The entries of the large stream. All are pending, and their index fills a piece of its own.
const ENTRIES: usize = 1200;
const ROW_ITEMS: usize = 400;
const KEYS: [&str; 4] = ["empty", "small", "large", "visitors"];

fn large_stream() -> Vec<String> {
    let consumer = "c".repeat(1000);
    let ids = (1..=ENTRIES).map(|number| format!("{number}-0"));
    let mut items = vec![
        json!({"group": "g", "last_delivered_id": format!("{ENTRIES}-0")}),
        json!({"group": "g", "consumer": consumer, "seen_ms": 5}),
    ];
    items.extend(ids.clone().map(|id| {
        json!({"group": "g", "consumer": consumer, "pending_id": id, "delivered_ms": 5, "deliveries": 2})
    }));
    items.extend(ids.map(|id| json!({"id": id, "fields": [["f", "v".repeat(1500)]]})));
    items.push(json!({"last_id": "5000-0", "max_deleted_id": "5000-0", "entries_added": ENTRIES + 1}));
    let row = |(index, part): (usize, &[Value])| {
        let offset = index * ROW_ITEMS;
        let is_last = offset + part.len() == items.len();
        let piece = json!({"type": "stream", "items": part, "offset": offset, "last": is_last});
        json!({"key": "large", "versions": [piece]}).to_string()
    };
    items.chunks(ROW_ITEMS).enumerate().map(row).collect()
}

fn load(cluster: &TestCluster, options: &[&str], rows: &str) -> CommandOutput {
    let words = [&["load", "-", "--timeout", "30s", "--keyspace"], options].concat();
    cluster.anser_with_input(&words, rows.as_bytes())
}

fn run_all(connection: &mut Connection, lines: &[&str]) -> Vec<Reply> {
    let replies = connection.pipeline(lines);
    for (line, reply) in lines.iter().zip(&replies) {
        assert!(!matches!(reply, Reply::Error(_)), "{line}: {reply}");
    }
    replies
}

fn describe(connection: &mut Connection) -> Vec<Reply> {
    run_all(
        connection,
        &[
            "XINFO STREAM empty FULL",
            "XINFO STREAM small FULL",
            "XINFO STREAM large FULL COUNT 1",
            "PEXPIRETIME small",
            "PEXPIRETIME large",
            "PFCOUNT visitors",
        ],
    )
}

fn fill(cluster: &TestCluster, source: &mut Connection) {
    let rows = large_stream();
    load(cluster, &["db2"], &rows[..2].join("\n")).exits(2).reports(&["lacks its last row"]);
    load(cluster, &["db2"], rows.last().unwrap()).exits(5).reports(&["precede this piece"]);
    // Resuming repeats the second row.
    load(cluster, &["db2", "--from", "2"], &rows.join("\n")).exits(0);
    source.expect("XLEN large", &ENTRIES.to_string());
    run_all(
        source,
        &[
            "XADD empty MAXLEN 0 7-0 f v",
            "XADD small 1-0 f v f w",
            "XADD small 2-0 f v",
            "XGROUP CREATE small g 0",
            "XREADGROUP GROUP g ada STREAMS small >",
            "XGROUP CREATECONSUMER small g idle",
            "XDEL small 2-0",
            "PEXPIREAT small 4000000000000",
            "PEXPIREAT large 4000000000001",
            "PFADD visitors ada grace",
        ],
    );
}

#[test]
#[ignore = "copies large collections several times"]
fn streams_and_sketches_survive_backups_exports_and_loads() {
    let words = &["--nodes", "1", "--linearizable", "db3"];
    let mut gateways = Gateways::start_as(Setup { words, ..PATIENT });
    let source = &mut gateways.connect(0, LINEARIZABLE);
    let copy = &mut gateways.connect(0, 3);
    let url = gateways.url(0, LINEARIZABLE);
    let cluster = &mut gateways.cluster;
    let dir = cluster.scratch().display().to_string();
    fill(cluster, source);
    block_on(read_with_the_sdk(cluster));
    let mut compare_and_clear = |source: &mut Connection| {
        assert_eq!(describe(copy), describe(source));
        copy.expect(&format!("DEL {}", KEYS.join(" ")), "4");
    };

    let incremental = format!("--no-snapshot --base {dir}/full");
    for (file, options) in [("full", "--snapshot"), ("next", incremental.as_str())] {
        run_all(source, &["XADD small * f v"]);
        cluster.cli(&format!("backup {dir}/{file} --keyspace db2 {options}")).exits(0);
        cluster.cli(&format!("restore {dir}/{file} --keyspace db2 --into db3 --overwrite")).exits(0);
        compare_and_clear(source);
    }

    let export = cluster.cli("export db2").exits(0).text();
    let small = export.lines().find(|row| row.starts_with(r#"{"key":"small""#)).unwrap();
    load(cluster, &["default"], small).exits(2).reports(&["a stream", "needs a linearizable keyspace"]);
    load(cluster, &["db3"], &export).exits(0);
    compare_and_clear(source);

    cluster.cli(&format!("load {url} --keyspace db3 --timeout 30s")).exits(0);
    load(cluster, &["db3", "--verify"], &export).exits(0);
    copy.expect("XACK small g 1-0", "1");
    load(cluster, &["db3", "--verify"], small).exits(5);
    verify_huge_row(cluster, copy);

    cluster.stop();
    let data = cluster.nodes[0].directory.join("data");
    cluster.cli(&format!("store salvage {} {dir}/salvaged", data.display())).exits(0);
    let report = cluster.cli(&format!("backup --verify {dir}/salvaged --json")).exits(0).json();
    assert_eq!(report["keys"], 2 * KEYS.len());
}

/// The row is no piece, but is too large to be read back as one value.
fn verify_huge_row(cluster: &TestCluster, copy: &mut Connection) {
    let map = json!({"type": "map", "items": [["f", "v".repeat(4 << 20)]]});
    let row = json!({"key": "huge", "versions": [map]}).to_string();
    load(cluster, &["db3"], &row).exits(0);
    load(cluster, &["db3", "--verify"], &row).exits(0);
    copy.expect("HSET huge g v", "1");
    load(cluster, &["db3", "--verify"], &row).exits(5);
    copy.expect("DEL huge", "1");
}

async fn read_with_the_sdk(cluster: &TestCluster) {
    let keys = cluster.client().await.keyspace("db2").with_timeout(READY_WITHIN);
    assert_eq!(keys.get("small").await.unwrap_err().kind(), ErrorKind::WrongType);
    let mut pieces = keys.collection_pieces("large");
    assert_eq!(pieces.next().await.unwrap().unwrap().type_name(), "stream");
    // A backup does this after a lost page.
    pieces.skip_to_header();
    let header = pieces.next().await.unwrap().unwrap().to_json();
    assert!(header.starts_with(r#"{"type":"stream","items":[{"last_id":"5000-0""#), "{header}");
    assert!(pieces.next().await.is_none());
}
