//! Gets through the HTTP API, compared with gets through the Redis gateway.
//!
//! Both use the same minimal client, with one request at a time on each connection, so that the ratio does
//! not depend on two client libraries.

use crate::bench::{Bench, OUTSTANDING, Operation};
use anser_benches::load::{self, any_of};
use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

const REPLY_BYTES_MAX: usize = 1024;

#[derive(Clone, Copy)]
struct Protocol {
    request: fn(&str) -> String,
    /// The start of a successful reply.
    success: &'static [u8],
    /// The bytes after the value.
    trailer: &'static [u8],
}

const REDIS: Protocol = Protocol {
    request: |key| format!("*2\r\n$3\r\nGET\r\n${}\r\n{key}\r\n", key.len()),
    success: b"$1",
    trailer: b"\r\n",
};
const HTTP: Protocol = Protocol {
    request: |key| format!("GET /v1/kv/default/{key} HTTP/1.1\r\nHost: 127.0.0.1\r\nAccept: */*\r\n\r\n"),
    success: b"HTTP/1.1 200",
    trailer: b"",
};

pub async fn measure(bench: &Bench) {
    let keys = bench.scaled(50_000);
    bench.put_all("default", 0..keys, load::key).await;
    for connections in [1, OUTSTANDING] {
        let nodes = 0..connections as usize;
        let redis =
            gets(REDIS, nodes.clone().map(|node| bench.servers.redis_port(node)).collect(), keys).await;
        let http = gets(HTTP, nodes.map(|node| bench.servers.http_port(node)).collect(), keys).await;
        let [redis, http] = bench.compare(connections, redis, http).await;
        println!("gets on {connections} connections\n  Redis: {redis}\n  HTTP: {http}");
        println!("  ratio: {:.2} (target 0.7)", http.per_second / redis.per_second);
    }
}

/// Opens a connection to each port.
async fn gets(protocol: Protocol, ports: Vec<u16>, keys: u64) -> impl Operation {
    let mut idle = VecDeque::new();
    for port in ports {
        let socket = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
        socket.set_nodelay(true).unwrap();
        idle.push_back(socket);
    }
    let idle = Rc::new(RefCell::new(idle));
    async move |n| {
        let number = any_of(keys, n);
        let end = [&load::value(number), protocol.trailer].concat();
        let mut socket = idle.borrow_mut().pop_front().unwrap();
        socket.write_all((protocol.request)(&load::key(number)).as_bytes()).await.unwrap();
        let mut reply = Vec::with_capacity(REPLY_BYTES_MAX);
        while !reply.ends_with(&end) {
            let is_open = socket.read_buf(&mut reply).await.unwrap() > 0;
            assert!(is_open && reply.starts_with(protocol.success), "{}", reply.escape_ascii());
        }
        idle.borrow_mut().push_back(socket);
        Ok(())
    }
}
