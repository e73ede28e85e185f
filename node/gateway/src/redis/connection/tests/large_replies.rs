//! Tests of the charge and the encoding of large replies. Time is virtual.

use super::conversations::{Client, start_with};
use super::{CloseReason, RedisConnection, Writes, coordinator};
use crate::config::Config;
use crate::redis::session::clients::ClientMemory;
use crate::redis::session::{RedisService, Session};
use crate::store::fake;
use std::rc::Rc;
use std::time::Duration;
use tokio::io::AsyncReadExt;
use tokio::time::sleep;

const MIB: usize = 1 << 20;

/// Runs a test with a budget of 20 MiB, and the string `large` of 8 MiB.
fn with_bitmap(test: impl AsyncFnOnce(&dyn Fn() -> Client)) {
    let config = Config { buffer_bytes_max: 20 * MIB, ..fake::config() };
    start_with(
        config,
        |_, _| None,
        async |connect, fake| {
            fake.join(fake::record());
            let input = format!("SETBIT large {} 0\n", 64 * MIB - 1);
            connect().expect(&input, ":0").await;
            test(connect).await;
        },
    );
}

/// Starts a `GET` of `large`, and reads only its first line.
async fn start_reading(mut client: Client) -> Client {
    client.expect("GET large\n", "$8388608").await;
    sleep(Duration::from_millis(1)).await;
    client
}

/// Starts two readers, and leaves only 1 MiB of the budget.
async fn fill_budget(connect: &dyn Fn() -> Client) -> [Client; 2] {
    let holders = [start_reading(connect()).await, start_reading(connect()).await];
    let clients = &holders[0].session.service.clients;
    let other = clients.add(([127, 0, 0, 1], 1).into());
    clients.report(&other, ClientMemory { own: 20 * MIB - clients.bytes() - MIB, shared: 0 });
    holders
}

async fn finish_reading(client: &mut Client) {
    client.stream.read_exact(&mut vec![0; 8 * MIB + 2]).await.unwrap();
    client.expect("PING\n", "+PONG").await;
}

#[test]
fn read_without_room_is_refused_and_closes_no_connection() {
    with_bitmap(async |connect| {
        let mut first = start_reading(connect()).await;
        let mut second = start_reading(connect()).await;
        let mut third = connect();
        third.expect("GET large\n", "-TRYAGAIN").await;
        third.expect("MGET nothing large\n", "-TRYAGAIN").await;
        finish_reading(&mut first).await;
        let mut third = start_reading(third).await;
        finish_reading(&mut second).await;
        finish_reading(&mut third).await;
    });
}

#[test]
fn write_is_never_refused_for_its_reply() {
    with_bitmap(async |connect| {
        let _readers = [start_reading(connect()).await, start_reading(connect()).await];
        let mut writer = connect();
        writer.send("GETDEL large\n").await;
        let line = writer.line().await;
        assert!(!line.starts_with('-'), "{line}");
        connect().expect("EXISTS large\n", ":0").await;
    });
}

#[test]
fn read_is_not_refused_before_a_write_of_its_key() {
    // The first write shares the read's request, the second waits for its key, and the third is a barrier.
    let queued = format!("{}DEL large", "TTL large\n".repeat(80));
    // The fourth is not parsed while the pipeline is full.
    let unparsed = format!("{}DEL large", "TTL other\n".repeat(1100));
    for write in ["DEL large", &queued, "MULTI\nDEL large\nEXEC", &unparsed] {
        with_bitmap(async |connect| {
            let _holders = fill_budget(connect).await;
            connect().expect(&format!("GETRANGE large 0 5999999\n{write}\n"), "$6000000").await;
        });
    }
}

#[test]
fn read_of_several_keys_is_not_refused_before_a_write_of_any() {
    with_bitmap(async |connect| {
        connect().expect("SETRANGE medium 5999999 x\n", ":6000000").await;
        let _holders = fill_budget(connect).await;
        connect().expect("MGET small medium\nDEL small\n", "*2").await;
    });
}

#[test]
fn stalled_connection_makes_room_for_a_read_of_the_same_value() {
    with_bitmap(async |connect| {
        let holders = [start_reading(connect()).await, start_reading(connect()).await];
        sleep(Duration::from_secs(6)).await;
        finish_reading(&mut start_reading(connect()).await).await;
        assert_eq!(holders.iter().filter(|holder| holder.session.client.is_evicted()).count(), 1);
    });
}

#[test]
fn idle_or_much_larger_connection_makes_room_for_a_read() {
    for (pause, read, length) in
        [(0, "GETRANGE large 0 2999999", 3_000_000), (3, "GETRANGE large 0 5999999", 6_000_000)]
    {
        with_bitmap(async |connect| {
            let holders = fill_budget(connect).await;
            sleep(Duration::from_secs(pause)).await;
            connect().expect(&format!("{read}\n"), &format!("${length}")).await;
            assert_eq!(holders.iter().filter(|holder| holder.session.client.is_evicted()).count(), 1);
        });
    }
}

/// Serves `input` with a budget, and returns the writes of its replies.
fn writes_of(input: &str, buffer_bytes_max: usize) -> (Vec<String>, CloseReason) {
    let mut writes = Vec::new();
    let mut reason = None;
    fake::run_with(
        Config { buffer_bytes_max, ..fake::config() },
        coordinator(|_, _| None),
        async |store, caller, fake| {
            fake.join(fake::record());
            let service = Rc::new(RedisService::new(store.clone()));
            let client = service.clients.add(store.config().reported_address());
            let session = Session::new(service, client, Some(caller.clone()));
            let stream = tokio::io::join(input.as_bytes(), Writes(&mut writes));
            reason = Some(RedisConnection::new(session, stream, store.sockets().watch_nothing()).run().await);
        },
    );
    (writes, reason.unwrap())
}

#[test]
fn long_reply_is_encoded_in_turns_and_completed_before_the_next() {
    for tail in ["", "PING\n"] {
        let (writes, _) = writes_of(&format!("SADD s m\nSRANDMEMBER s -100000\n{tail}"), 96 * MIB);
        let pong = if tail.is_empty() { "" } else { "+PONG\r\n" };
        assert!(writes.concat() == format!(":1\r\n*100000\r\n{}{pong}", "$1\r\nm\r\n".repeat(100_000)));
        assert!(writes.iter().all(|write| write.len() < 200_000), "{} writes", writes.len());
    }
}

#[test]
fn replies_behind_an_encoding_are_charged_by_their_encoded_size() {
    let input = format!("SADD s m\n{}", "SRANDMEMBER s -30000\n".repeat(8));
    let (writes, reason) = writes_of(&input, 5 * MIB);
    assert_eq!(reason, CloseReason::Client);
    assert_eq!(writes.concat().matches("*30000\r\n").count(), 8);
}

#[test]
fn reply_is_charged_before_it_is_encoded() {
    let (writes, reason) = writes_of(&format!("SETBIT k {} 0\nGETDEL k\n", 16 * MIB - 1), MIB);
    assert_eq!(reason, CloseReason::Buffers);
    assert!(writes.concat().len() < 100);
}
