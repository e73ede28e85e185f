//! The protocol and the connection commands. Malformed input closes only its own connection.

use super::{AVAILABLE, Connection, Gateways, LINEARIZABLE, Reply, encode};
use std::io::Read;
use std::net::Shutdown;

#[test]
fn gateway_speaks_both_protocol_versions_and_survives_malformed_input() {
    let gateways = Gateways::start();
    let mut bystander = gateways.connect(0, AVAILABLE);
    hello_changes_the_version_of_later_replies_only(&gateways);
    requests_may_be_inline_or_split(&gateways);
    malformed_input_is_answered_after_the_commands_before_it(&gateways);
    half_closed_client_gets_its_replies(&gateways);
    connection_state_is_kept_until_reset(&gateways);
    server_describes_itself(&gateways);
    client_library_works(&gateways);
    bystander.expect("PING", "PONG");
}

/// Sends `input`, and returns all bytes that arrive until the gateway closes the connection.
fn exchange(gateways: &Gateways, input: &[u8]) -> String {
    let mut connection = Connection::open(gateways.address(0));
    connection.write(input);
    let mut output = String::new();
    connection.stream().read_to_string(&mut output).expect("the gateway closes the connection");
    output
}

fn hello_changes_the_version_of_later_replies_only(gateways: &Gateways) {
    let output = exchange(gateways, b"GET none\r\nHELLO 3\r\nGET none\r\nRESET\r\nGET none\r\nQUIT\r\n");
    assert!(output.starts_with("$-1\r\n%7\r\n$6\r\nserver\r\n$5\r\nredis\r\n"), "{output:?}");
    assert!(output.ends_with("_\r\n+RESET\r\n$-1\r\n+OK\r\n"), "{output:?}");
    let mut connection = gateways.connect(0, AVAILABLE);
    connection.run("HELLO 4").is_error("NOPROTO", "");
    assert!(matches!(connection.run("HELLO"), Reply::Array(fields) if fields[5] == "2"));
}

fn requests_may_be_inline_or_split(gateways: &Gateways) {
    let mut connection = gateways.connect(0, AVAILABLE);
    connection.write(b"\r\nset inline \"a b\"\n");
    assert_eq!(connection.reply(), "OK");
    encode(&["GET", "inline"]).iter().for_each(|&byte| connection.write(&[byte]));
    assert_eq!(connection.reply(), "\"a b\"");
    connection.run("NOSUCH x").is_error("ERR", "unknown command");
    connection.run("GET").is_error("ERR", "wrong number of arguments");
    connection.call(&["INCR", ""]).is_error("ERR", "key");
}

fn malformed_input_is_answered_after_the_commands_before_it(gateways: &Gateways) {
    let output = exchange(gateways, b"SET before 1\r\n*1\r\n:5\r\nSET after 1\r\n");
    assert_eq!(output, "+OK\r\n-ERR Protocol error: expected '$', got ':'\r\n");
    assert!(exchange(gateways, b"*1\r\n$9999999999\r\n").contains("invalid bulk length"));
    assert_eq!(exchange(gateways, b"POST / HTTP/1.1\r\nSET after 1\r\n"), "");
    assert_eq!(exchange(gateways, b"QUIT\r\nSET after 1\r\n"), "+OK\r\n");
    gateways.connect(1, AVAILABLE).expect("MGET before after", "[\"1\", nil]");
}

fn half_closed_client_gets_its_replies(gateways: &Gateways) {
    let mut connection = gateways.connect(0, AVAILABLE);
    connection.send(&["INCR half"; 3000]);
    connection.write(b"*2\r\n$4\r\nINCR");
    connection.stream().shutdown(Shutdown::Write).unwrap();
    (1..=3000).for_each(|sum| assert_eq!(connection.reply(), Reply::Integer(sum)));
    assert_eq!(connection.try_reply(), None);
}

fn connection_state_is_kept_until_reset(gateways: &Gateways) {
    let mut connection = gateways.connect(0, LINEARIZABLE);
    connection.expect("CLIENT GETNAME", "nil");
    connection.expect("CLIENT SETNAME worker", "OK");
    connection.expect("CLIENT SETINFO LIB-NAME raw", "OK");
    connection.expect("CLIENT GETNAME", "\"worker\"");
    let id = connection.run("CLIENT ID");
    let listed = gateways.connect(0, AVAILABLE).run(&format!("CLIENT LIST ID {id}")).to_string();
    for text in [listed, connection.run("CLIENT INFO").to_string()] {
        let fields = [&format!("id={id} "), " name=worker ", " db=2 ", " lib-name=raw "];
        assert!(fields.iter().all(|field| text.contains(field)) && text.matches('\n').count() == 1, "{text}");
    }
    connection.expect("SET selected 1", "OK");
    connection.run("SELECT 4000").is_error("ERR", "");
    connection.expect("EXISTS selected", "1");
    connection.expect("MULTI", "OK");
    connection.expect("RESET", "RESET");
    connection.expect("EXISTS selected", "0");
    connection.expect("CLIENT GETNAME", "nil");
}

fn server_describes_itself(gateways: &Gateways) {
    let mut connection = gateways.connect(0, AVAILABLE);
    let info = connection.run("INFO").to_string();
    for field in ["redis_version:7.2.", "loading:0\r\n", "role:master\r\n", "cluster_enabled:0\r\n"] {
        assert!(info.contains(field), "{info}");
    }
    connection.expect("INFO cluster", "\"# Cluster\r\ncluster_enabled:0\r\n\"");
    connection.expect("CONFIG GET maxmemory-p* nosuch", "[\"maxmemory-policy\", \"noeviction\"]");
    connection.expect("SET waited 1", "OK");
    assert!(matches!(connection.run("WAIT 1 0"), Reply::Integer(1 | 2)));
}

fn client_library_works(gateways: &Gateways) {
    for options in ["", "?protocol=resp3"] {
        let client = ::redis::Client::open(gateways.url(1, LINEARIZABLE) + options).unwrap();
        let mut pipeline = ::redis::pipe();
        pipeline.atomic().set("library", 1).ignore().incr("library", 2).get("none");
        let replies: (i64, Option<String>) = pipeline.query(&mut client.get_connection().unwrap()).unwrap();
        assert_eq!(replies, (3, None));
    }
}
