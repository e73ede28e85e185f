//! A minimal gRPC client: unary calls over one HTTP/2 connection, and the protobuf encoding that etcd needs.
//!
//! Deliberately absent: generated code, which would need `protoc` and a dozen more crates.

use bytes::{Buf, BufMut, Bytes};
use h2::client::SendRequest;
use http::{HeaderMap, Request, Uri};
use std::error::Error;
use std::net::SocketAddr;
use tokio::net::TcpStream;

/// The compression flag and the length that precede a message.
const PREFIX_BYTES: usize = 5;
/// The connection's receive window. The default of 64 KiB would make the server wait for window updates.
const WINDOW_BYTES: u32 = 16 << 20;
/// The protobuf wire types of integers, and of strings, bytes and messages.
const VARINT: u64 = 0;
const DELIMITED: u64 = 2;

/// A connection that multiplexes concurrent calls.
pub struct Channel(SendRequest<Bytes>);

impl Channel {
    pub async fn to(server: SocketAddr) -> Result<Channel, Box<dyn Error>> {
        let stream = TcpStream::connect(server).await?;
        stream.set_nodelay(true)?;
        let mut builder = h2::client::Builder::new();
        let (sender, connection) =
            builder.initial_connection_window_size(WINDOW_BYTES).handshake(stream).await?;
        tokio::task::spawn_local(connection);
        Ok(Channel(sender))
    }

    /// Calls `method` with a message whose fields, numbered from 1, are all bytes. Returns the reply.
    pub async fn call(&self, method: &'static str, fields: &[&[u8]]) -> Result<Bytes, Box<dyn Error>> {
        self.send(method, &message((1..).zip(fields.iter().copied()))).await
    }

    /// Calls `method` with an encoded message.
    pub async fn send(&self, method: &'static str, message: &[u8]) -> Result<Bytes, Box<dyn Error>> {
        let request = Request::post(Uri::from_static(method))
            .header("content-type", "application/grpc")
            .header("te", "trailers");
        let (response, mut sending) = self.0.clone().ready().await?.send_request(request.body(())?, false)?;
        sending.send_data(framed(message), true)?;
        let (head, mut body) = response.await?.into_parts();
        let mut reply = Vec::new();
        while let Some(chunk) = body.data().await.transpose()? {
            body.flow_control().release_capacity(chunk.len())?;
            reply.extend_from_slice(&chunk);
        }
        // A call that fails before its reply has the status in its headers.
        check_status(&body.trailers().await?.unwrap_or(head.headers))?;
        Ok(Bytes::from(reply).slice(PREFIX_BYTES..))
    }
}

fn check_status(headers: &HeaderMap) -> Result<(), String> {
    match headers.get("grpc-status") {
        Some(status) if status == "0" => Ok(()),
        status => Err(format!("gRPC status {status:?}: {:?}", headers.get("grpc-message"))),
    }
}

fn framed(message: &[u8]) -> Bytes {
    let length = u32::try_from(message.len()).unwrap();
    [&[0][..], &length.to_be_bytes(), message].concat().into()
}

/// Encodes numbered fields that are bytes or messages.
pub fn message<'a>(fields: impl IntoIterator<Item = (u64, &'a [u8])>) -> Vec<u8> {
    let mut out = Vec::with_capacity(256);
    for (number, content) in fields {
        put_varint(&mut out, number << 3 | DELIMITED);
        put_varint(&mut out, content.len() as u64);
        out.put_slice(content);
    }
    out
}

/// The content of the first field with this number. An integer is returned in its encoded form.
pub fn field(mut message: &[u8], number: u64) -> Option<&[u8]> {
    while !message.is_empty() {
        let tag = take_varint(&mut message)?;
        let length = match tag & 7 {
            VARINT => message.iter().position(|byte| *byte < 0x80)? + 1,
            DELIMITED => usize::try_from(take_varint(&mut message)?).ok()?,
            _ => return None,
        };
        let content = message.split_off(..length)?;
        if tag >> 3 == number {
            return Some(content);
        }
    }
    None
}

fn put_varint(out: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        out.put_u8(number as u8 | 0x80);
        number >>= 7;
    }
    out.put_u8(number as u8);
}

fn take_varint(input: &mut &[u8]) -> Option<u64> {
    let mut number = 0;
    for shift in (0..u64::BITS).step_by(7) {
        let byte = input.try_get_u8().ok()?;
        number |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(number);
        }
    }
    None
}
