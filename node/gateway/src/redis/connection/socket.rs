//! A connection's stream with its input and output buffers.
//!
//! Buffers grow with the traffic and are released when empty, so that idle connections use little memory.

use super::output::{IDLE_BUFFER_BYTES_MAX, OutputBuffer};
use crate::metrics::Totals;
use bytes::{Buf, BufMut, BytesMut};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::Instant;

/// The size of a read. It doubles when a read fills it, and halves when a read uses little of it.
const READ_BYTES_MIN: usize = 1 << 10;
const READ_BYTES_MAX: usize = 64 << 10;
/// The input that is set aside behind waiting commands, to find out whether their client has left.
const PEEKED_BYTES_MAX: usize = 64 << 10;
/// The most messages in one write.
const WRITE_SLICES_MAX: usize = 256;
/// How long a closing connection discards input. Closing with unread input resets the connection, which can
/// destroy the last replies.
const LINGER: Duration = Duration::from_secs(1);

pub(super) struct RedisSocket<S> {
    stream: S,
    totals: Arc<Totals>,
    pub(super) input: BytesMut,
    /// The bytes behind `input` that [`RedisSocket::peek`] has taken from the stream. They count as unread.
    peeked: BytesMut,
    pub(super) output: OutputBuffer,
    /// When input was last read.
    pub(super) arrival: Instant,
    read_bytes: usize,
    /// The greatest length of the input since its release. `capacity` omits the consumed part.
    input_peak_bytes: usize,
    is_drained: bool,
    /// The size of all input so far.
    taken_bytes: u64,
    /// Like `is_drained`, but peeks count too.
    has_taken_all: bool,
    has_ended: bool,
    /// Whether the stream has ended behind `peeked`.
    has_peeked_end: bool,
    is_broken: bool,
    is_unflushed: bool,
}

impl<S: AsyncRead + AsyncWrite + Unpin> RedisSocket<S> {
    pub(super) fn new(stream: S, totals: Arc<Totals>) -> RedisSocket<S> {
        RedisSocket {
            stream,
            totals,
            input: BytesMut::new(),
            peeked: BytesMut::new(),
            output: OutputBuffer::default(),
            arrival: Instant::now(),
            read_bytes: READ_BYTES_MIN,
            input_peak_bytes: 0,
            is_drained: false,
            taken_bytes: 0,
            has_taken_all: false,
            has_ended: false,
            has_peeked_end: false,
            is_broken: false,
            is_unflushed: false,
        }
    }

    /// Whether the client has sent its last byte. It may still read.
    pub(super) fn has_ended(&self) -> bool {
        self.has_ended
    }

    /// Like [`RedisSocket::has_ended`], also if input before the end is still unread.
    pub(super) fn is_end_known(&self) -> bool {
        self.has_ended || self.has_peeked_end
    }

    /// Whether a write has failed.
    pub(super) fn is_broken(&self) -> bool {
        self.is_broken
    }

    /// Whether bytes have been taken from the stream, and not been decoded.
    pub(super) fn has_input(&self) -> bool {
        !self.input.is_empty() || !self.peeked.is_empty()
    }

    /// A copy of the first of those bytes.
    pub(super) fn copy_input(&self, bytes_max: usize) -> BytesMut {
        let mut copy = BytesMut::new();
        copy.put(Buf::chain(&self.input[..], &self.peeked[..]).take(bytes_max));
        copy
    }

    /// Whether the last read found that no input was waiting.
    pub(super) fn is_drained(&self) -> bool {
        self.is_drained
    }

    /// The position up to which the client had sent its input, if the last read or peek found no more.
    pub(super) fn pause(&self) -> Option<u64> {
        self.has_taken_all.then_some(self.taken_bytes)
    }

    /// The position of the first byte that has not been decoded.
    pub(super) fn position(&self) -> u64 {
        self.taken_bytes - (self.input.len() + self.peeked.len()) as u64
    }

    /// Whether a peek has no room to find the end of the stream.
    pub(super) fn is_peek_full(&self) -> bool {
        self.peeked.len() == PEEKED_BYTES_MAX
    }

    /// Whether all output has reached the kernel.
    pub(super) fn is_flushed(&self) -> bool {
        self.output.is_empty() && !self.is_unflushed
    }

    /// The memory of both buffers, without shared messages.
    pub(super) fn bytes(&self) -> usize {
        self.input_peak_bytes + self.peeked.capacity() + self.output.own_bytes()
    }

    /// Reads once. Returns whether input, or its end, has arrived.
    pub(super) fn read(&mut self, cx: &mut Context<'_>) -> bool {
        if self.has_ended {
            return false;
        }
        if self.input.is_empty() && self.input_peak_bytes > IDLE_BUFFER_BYTES_MAX {
            self.input = BytesMut::new();
            self.input_peak_bytes = 0;
        }
        if self.input.capacity() - self.input.len() < self.read_bytes / 2 {
            self.input.reserve(self.read_bytes);
        }
        let polled = if self.peeked.is_empty() && !self.has_peeked_end {
            let mut spare = (&mut self.input).limit(READ_BYTES_MAX);
            let polled = pin!(self.stream.read_buf(&mut spare)).poll(cx);
            self.count(polled)
        } else {
            let peeked = std::mem::take(&mut self.peeked);
            self.input.extend_from_slice(&peeked);
            Poll::Ready(Ok(peeked.len()))
        };
        self.is_drained = polled.is_pending();
        match polled {
            Poll::Pending => return false,
            Poll::Ready(Ok(0) | Err(_)) => self.has_ended = true,
            Poll::Ready(Ok(bytes)) => {
                self.arrival = Instant::now();
                self.totals.input_bytes.add(bytes as u64);
                self.read_bytes = (bytes * 2).max(self.read_bytes / 2).clamp(READ_BYTES_MIN, READ_BYTES_MAX);
                self.input_peak_bytes = self.input_peak_bytes.max(self.input.len());
            }
        }
        true
    }

    /// Accounts for a read of the stream.
    fn count(&mut self, polled: Poll<std::io::Result<usize>>) -> Poll<std::io::Result<usize>> {
        // A task that has used up its budget reads nothing, although input may be waiting.
        self.has_taken_all = polled.is_pending() && tokio::task::coop::has_budget_remaining();
        if let Poll::Ready(Ok(bytes)) = polled {
            self.taken_bytes += bytes as u64;
        }
        polled
    }

    /// Reads behind commands that wait. They keep their time of arrival, so that their wait still ends.
    pub(super) fn read_ahead(&mut self, cx: &mut Context<'_>) -> bool {
        let arrival = self.arrival;
        let has_read = self.read(cx);
        self.arrival = arrival;
        has_read
    }

    /// Looks for the end of the stream behind commands that wait. Returns whether it has taken anything. Not
    /// a read, since the wait of the later commands would start, and the earlier ones would see the end too
    /// soon.
    pub(super) fn peek(&mut self, cx: &mut Context<'_>) -> bool {
        let room_bytes = PEEKED_BYTES_MAX - self.peeked.len();
        if self.is_end_known() || room_bytes == 0 {
            return false;
        }
        if self.peeked.len() == self.peeked.capacity() {
            self.peeked.reserve(self.read_bytes.min(room_bytes));
        }
        let mut spare = (&mut self.peeked).limit(room_bytes);
        let polled = pin!(self.stream.read_buf(&mut spare)).poll(cx);
        let Poll::Ready(result) = self.count(polled) else { return false };
        self.has_peeked_end = matches!(result, Ok(0) | Err(_));
        true
    }

    /// Writes as much output as the stream accepts. Returns whether it accepted any.
    ///
    /// After an error, output is discarded, so that commands which have arrived still run, as in Redis.
    pub(super) fn write(&mut self, cx: &mut Context<'_>) -> bool {
        let before = self.output.len();
        while !self.output.is_empty() && !self.is_broken {
            let stream = Pin::new(&mut self.stream);
            let polled = match self.output.slices(WRITE_SLICES_MAX) {
                Some(slices) => stream.poll_write_vectored(cx, &slices),
                None => stream.poll_write(cx, &self.output.replies),
            };
            match polled {
                Poll::Pending => return self.output.len() < before,
                Poll::Ready(Ok(0) | Err(_)) => self.is_broken = true,
                Poll::Ready(Ok(bytes)) => {
                    self.output.advance(bytes);
                    self.totals.output_bytes.add(bytes as u64);
                }
            }
        }
        // TLS has a buffer of its own.
        self.is_unflushed = !self.is_broken && Pin::new(&mut self.stream).poll_flush(cx).is_pending();
        self.output.clear();
        before > 0
    }

    /// Ends the output. If it `lingers`, it waits briefly for the client to close its side.
    pub(super) async fn close(self, lingers: bool) {
        let RedisSocket { mut stream, input, output, .. } = self;
        drop((input, output));
        let closing = async {
            stream.shutdown().await?;
            if lingers { tokio::io::copy(&mut stream, &mut tokio::io::sink()).await } else { Ok(0) }
        };
        // The connection is closed in any case.
        let _ = tokio::time::timeout(LINGER, closing).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::poll_fn;
    use tokio::task::coop;

    #[tokio::test]
    async fn spent_budget_of_the_task_is_no_pause_of_the_client() {
        let (mut client, stream) = tokio::io::duplex(64);
        let mut socket = RedisSocket::new(stream, Arc::default());
        client.write_all(b"DEL jobs\n").await.unwrap();
        while coop::has_budget_remaining() {
            coop::consume_budget().await;
        }
        let mut read = async || poll_fn(|cx| Poll::Ready((socket.read(cx), socket.pause()))).await;
        assert_eq!(read().await, (false, None));
        tokio::task::yield_now().await;
        assert_eq!(read().await, (true, None));
        assert_eq!(read().await, (false, Some(9)));
    }
}
