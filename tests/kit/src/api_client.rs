//! An HTTP/1.1 client that sends exactly what a test gives it, on one connection.

use crate::READY_WITHIN;
use serde_json::Value;
use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};

pub struct Http<S = TcpStream>(pub BufReader<S>);

#[derive(Debug)]
pub struct Response {
    pub status: u16,
    pub headers: BTreeMap<String, String>,
    pub body: Vec<u8>,
}

impl Http {
    pub fn open(address: SocketAddr) -> Http {
        let socket = TcpStream::connect(address).unwrap();
        socket.set_read_timeout(Some(READY_WITHIN)).unwrap();
        Http(BufReader::new(socket))
    }
}

impl<S: Read + Write> Http<S> {
    pub fn get(&mut self, path: &str) -> Response {
        self.call(&format!("GET /v1/{path}"), &[], b"")
    }

    pub fn put(&mut self, path: &str, headers: &[&str], value: &[u8]) -> Response {
        self.call(&format!("PUT /v1/{path}"), headers, value)
    }

    /// `line` is a method and a target.
    pub fn call(&mut self, line: &str, headers: &[&str], body: &[u8]) -> Response {
        let headers: String = headers.iter().map(|header| format!("{header}\r\n")).collect();
        let host = if headers.starts_with("Host") { "" } else { "Host: localhost\r\n" };
        let head = format!("{line} HTTP/1.1\r\n{host}{headers}Content-Length: {}\r\n\r\n", body.len());
        self.write([head.as_bytes(), body].concat());
        self.response()
    }

    pub fn write(&mut self, bytes: impl AsRef<[u8]>) {
        self.0.get_mut().write_all(bytes.as_ref()).unwrap();
    }

    /// Reads a response, but not the body of a stream.
    pub fn response(&mut self) -> Response {
        let mut lines = self.0.by_ref().lines().map(Result::unwrap).take_while(|line| !line.is_empty());
        let status = lines.next().expect("a response").split(' ').nth(1).unwrap().parse().unwrap();
        let header = |line: String| line.split_once(": ").map(|(name, value)| (name.into(), value.into()));
        let headers: BTreeMap<String, String> = lines.filter_map(header).collect();
        let mut body = vec![0; headers.get("content-length").map_or(0, |bytes| bytes.parse().unwrap())];
        self.0.read_exact(&mut body).unwrap();
        Response { status, headers, body }
    }

    /// The data of the next event; `None` at the end of the stream.
    pub fn event(&mut self) -> Option<Value> {
        // The bound ends a stream that sends only comments.
        let mut lines = self.0.by_ref().lines().map(Result::unwrap).take(24).take_while(|line| line != "0");
        lines.find_map(|line| Some(serde_json::from_str(line.strip_prefix("data: ")?).unwrap()))
    }

    /// Reads up to an event with a name, and returns the number of events with data before it.
    pub fn events_before(&mut self, name: &str) -> usize {
        let named = format!("event: {name}");
        let lines = self.0.by_ref().lines().map(Result::unwrap);
        lines
            .take_while(|line| *line != named && line != "0")
            .filter(|line| line.starts_with("data: "))
            .count()
    }
}

impl Response {
    #[track_caller]
    pub fn expect(self, status: u16) -> Response {
        assert_eq!(self.status, status, "{}", String::from_utf8_lossy(&self.body));
        self
    }

    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap()
    }

    /// Asserts an error whose detail contains `text`.
    #[track_caller]
    pub fn refused(self, status: u16, text: &str) -> Response {
        let response = self.expect(status);
        assert_eq!(response.headers["content-type"], "application/problem+json");
        let problem = response.json();
        assert!(
            problem["status"] == status && problem["detail"].as_str().unwrap().contains(text),
            "{problem}"
        );
        response
    }
}
