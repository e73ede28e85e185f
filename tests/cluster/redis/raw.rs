//! A blocking RESP connection that shares no code with the gateway, so that tests control every byte.

use anser_testkit::SOON;
use std::fmt;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};

/// A RESP2 or RESP3 reply.
///
/// It is displayed, and compared with strings, in a short form: `OK`, `-ERR text`, `7`, `"bulk"`, `nil`,
/// `[1, "a"]`, `{"field": "value"}`.
#[derive(Clone, Debug, PartialEq)]
pub enum Reply {
    Status(String),
    Error(String),
    Integer(i64),
    /// A bulk or verbatim string.
    Bulk(Vec<u8>),
    Double(f64),
    Nil,
    /// An array or a set.
    Array(Vec<Reply>),
    Map(Vec<(Reply, Reply)>),
    /// A push of RESP3, displayed like an array after `>`.
    Push(Vec<Reply>),
}

impl fmt::Display for Reply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Reply::Status(text) => write!(f, "{text}"),
            Reply::Error(text) => write!(f, "-{text}"),
            Reply::Integer(number) => write!(f, "{number}"),
            Reply::Bulk(bytes) => write!(f, "\"{}\"", String::from_utf8_lossy(bytes)),
            Reply::Double(number) => write!(f, "{number:?}"),
            Reply::Nil => write!(f, "nil"),
            Reply::Push(items) => write!(f, ">{}", Reply::Array(items.clone())),
            Reply::Array(items) => {
                write!(f, "[{}]", items.iter().map(Reply::to_string).collect::<Vec<_>>().join(", "))
            }
            Reply::Map(pairs) => {
                let pairs: Vec<_> = pairs.iter().map(|(name, value)| format!("{name}: {value}")).collect();
                write!(f, "{{{}}}", pairs.join(", "))
            }
        }
    }
}

impl PartialEq<&str> for Reply {
    fn eq(&self, short_form: &&str) -> bool {
        self.to_string().as_str() == *short_form
    }
}

impl Reply {
    /// Asserts an error that begins with `first_word` and contains `text`.
    #[track_caller]
    pub fn is_error(&self, first_word: &str, text: &str) {
        let fits = |error: &str| error.split(' ').next() == Some(first_word) && error.contains(text);
        assert!(matches!(self, Reply::Error(error) if fits(error)), "not {first_word} {text:?}: {self}");
    }
}

/// Encodes a command as an array of bulk strings.
pub fn encode(arguments: &[impl AsRef<[u8]>]) -> Vec<u8> {
    let mut bytes = format!("*{}\r\n", arguments.len()).into_bytes();
    for argument in arguments {
        bytes.extend_from_slice(format!("${}\r\n", argument.as_ref().len()).as_bytes());
        bytes.extend_from_slice(argument.as_ref());
        bytes.extend_from_slice(b"\r\n");
    }
    bytes
}

/// A connection to a gateway or to Redis. A *line* is a command whose arguments are separated by spaces.
pub struct Connection(BufReader<TcpStream>);

impl Connection {
    pub fn open(address: SocketAddr) -> Connection {
        let stream = TcpStream::connect(address).expect("the gateway accepts connections");
        stream.set_read_timeout(Some(SOON)).expect("a timeout");
        stream.set_write_timeout(Some(SOON)).expect("a timeout");
        stream.set_nodelay(true).expect("no delay");
        Connection(BufReader::new(stream))
    }

    pub fn stream(&self) -> &TcpStream {
        self.0.get_ref()
    }

    #[track_caller]
    pub fn write(&mut self, bytes: &[u8]) {
        self.stream().write_all(bytes).expect("the gateway reads");
    }

    /// Sends lines in one write, without reading their replies.
    #[track_caller]
    pub fn send(&mut self, lines: &[impl AsRef<str>]) {
        let commands = lines.iter().map(|line| encode(&line.as_ref().split(' ').collect::<Vec<_>>()));
        self.write(&commands.flatten().collect::<Vec<u8>>());
    }

    /// Runs a command whose arguments may contain any bytes.
    #[track_caller]
    pub fn call(&mut self, arguments: &[impl AsRef<[u8]>]) -> Reply {
        self.write(&encode(arguments));
        self.reply()
    }

    #[track_caller]
    pub fn run(&mut self, line: &str) -> Reply {
        self.send(&[line]);
        self.reply()
    }

    /// Runs a line and asserts the short form of its reply.
    #[track_caller]
    pub fn expect(&mut self, line: &str, reply: &str) {
        assert_eq!(self.run(line).to_string(), reply, "{line}");
    }

    /// Sends lines in one write, and reads their replies.
    pub fn pipeline(&mut self, lines: &[impl AsRef<str>]) -> Vec<Reply> {
        self.send(lines);
        lines.iter().map(|_| self.reply()).collect()
    }

    /// Sends lines in one write, and asserts the short form of each reply.
    #[track_caller]
    pub fn expect_pipeline(&mut self, exchanges: &[(&str, &str)]) {
        let (lines, replies): (Vec<&str>, Vec<&str>) = exchanges.iter().copied().unzip();
        assert_eq!(self.pipeline(&lines), replies, "{lines:?}");
    }

    #[track_caller]
    pub fn reply(&mut self) -> Reply {
        self.try_reply().expect("the connection is open")
    }

    /// Reads a reply; `None` if the connection was closed. Panics if the server stays silent.
    pub fn try_reply(&mut self) -> Option<Reply> {
        let mut line = Vec::new();
        if let Err(error) = self.0.read_until(b'\n', &mut line) {
            assert_eq!(error.kind(), std::io::ErrorKind::ConnectionReset, "no reply");
        }
        let (kind, text) = line.strip_suffix(b"\r\n")?.split_first().expect("a type");
        let text = String::from_utf8_lossy(text).into_owned();
        let number = || text.parse::<i64>().expect("a number");
        Some(match kind {
            b'+' => Reply::Status(text),
            b'-' => Reply::Error(text),
            b':' => Reply::Integer(number()),
            b',' => Reply::Double(text.parse().expect("a double")),
            b'#' => Reply::Integer((text == "t").into()),
            b'_' => Reply::Nil,
            b'$' | b'*' if number() < 0 => Reply::Nil,
            b'$' | b'=' => {
                let mut bytes = vec![0; number() as usize + 2];
                self.0.read_exact(&mut bytes).ok()?;
                bytes.truncate(bytes.len() - 2);
                Reply::Bulk(if *kind == b'=' { bytes.split_off("txt:".len()) } else { bytes })
            }
            b'*' | b'~' => Reply::Array((0..number()).map(|_| self.try_reply()).collect::<Option<_>>()?),
            b'>' => Reply::Push((0..number()).map(|_| self.try_reply()).collect::<Option<_>>()?),
            b'%' => {
                let pair = |_| Some((self.try_reply()?, self.try_reply()?));
                Reply::Map((0..number()).map(pair).collect::<Option<_>>()?)
            }
            _ => panic!("not a reply: {}", line.escape_ascii()),
        })
    }
}
