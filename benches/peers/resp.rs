//! A minimal pipelining client for the Redis protocol (RESP 2).
//!
//! Queued requests are sent in one write. Array replies and reconnection are not supported.

use bytes::{Buf, Bytes, BytesMut};
use std::collections::VecDeque;
use std::io::{self, Write as _};
use std::net::SocketAddr;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::{mpsc, oneshot};

/// Maximum number of requests per write.
const BATCH: usize = 256;
/// The least free space for a read. A full buffer is replaced by one with four times as much.
const READ_BYTES_MIN: usize = 16 << 10;

/// A server reply: a string, integer or value as bytes, `None` for nil, or an error message.
pub type Reply = Result<Option<Bytes>, String>;

/// A handle to a connection that a background task serves.
#[derive(Clone)]
pub struct Connection {
    asked: mpsc::UnboundedSender<Request>,
}

struct Request {
    bytes: Vec<u8>,
    answer: oneshot::Sender<Reply>,
}

impl Connection {
    pub async fn to(server: SocketAddr) -> io::Result<Connection> {
        let stream = TcpStream::connect(server).await?;
        stream.set_nodelay(true)?;
        let (asked, requests) = mpsc::unbounded_channel();
        tokio::task::spawn_local(serve(stream, requests));
        Ok(Connection { asked })
    }

    /// Sends a command immediately, even if the returned future is not polled yet.
    pub fn ask(&self, args: &[&[u8]]) -> impl Future<Output = Reply> + use<> {
        let (answer, answered) = oneshot::channel();
        // If the connection is closed, the request is dropped and the future returns an error.
        let _ = self.asked.send(Request { bytes: encode(args), answer });
        async { answered.await.unwrap_or_else(|_| Err("the server closed the connection".into())) }
    }
}

/// Writes requests and dispatches replies until either side closes the connection.
async fn serve(mut stream: TcpStream, mut requests: mpsc::UnboundedReceiver<Request>) -> io::Result<()> {
    let (mut from_server, mut to_server) = stream.split();
    let mut batch = Vec::new();
    let mut output = Vec::new();
    let mut input = BytesMut::new();
    let mut waiting = VecDeque::new();
    loop {
        if input.capacity() - input.len() < READ_BYTES_MIN {
            input.reserve(4 * READ_BYTES_MIN);
        }
        tokio::select! {
            count = requests.recv_many(&mut batch, BATCH) => {
                if count == 0 {
                    return Ok(());
                }
                for request in batch.drain(..) {
                    output.extend(request.bytes);
                    waiting.push_back(request.answer);
                }
                to_server.write_all(&output).await?;
                output.clear();
            }
            count = from_server.read_buf(&mut input) => {
                if count? == 0 {
                    return Ok(());
                }
                while let Some(reply) = decode(&mut input) {
                    let answer: oneshot::Sender<Reply> = waiting.pop_front().unwrap();
                    // The caller may have dropped the future.
                    let _ = answer.send(reply);
                }
            }
        }
    }
}

fn encode(args: &[&[u8]]) -> Vec<u8> {
    const HEADER_BYTES: usize = 16;
    let mut bytes = Vec::with_capacity(args.iter().map(|word| word.len() + HEADER_BYTES).sum());
    write!(bytes, "*{}\r\n", args.len()).unwrap();
    for word in args {
        write!(bytes, "${}\r\n", word.len()).unwrap();
        bytes.extend(*word);
        bytes.extend(b"\r\n");
    }
    bytes
}

/// Removes the first reply from `input`, if it is complete.
fn decode(input: &mut BytesMut) -> Option<Reply> {
    let line_bytes = input.windows(2).position(|pair| pair == b"\r\n")?;
    let line = std::str::from_utf8(&input[..line_bytes]).unwrap();
    let (kind, rest) = line.split_at(1);
    let value = match (kind, rest) {
        ("+" | ":", text) => Ok(Some(Bytes::copy_from_slice(text.as_bytes()))),
        ("-", error) => Err(error.to_owned()),
        ("$", "-1") => Ok(None),
        ("$", length) => {
            let begin = line_bytes + 2;
            let length = length.parse::<usize>().unwrap();
            if input.len() < begin + length + 2 {
                input.reserve(begin + length + READ_BYTES_MIN + 2 - input.len());
                return None;
            }
            input.advance(begin);
            let value = input.split_to(length).freeze();
            input.advance(2);
            return Some(Ok(Some(value)));
        }
        _ => panic!("unsupported reply type: {line}"),
    };
    input.advance(line_bytes + 2);
    Some(value)
}
