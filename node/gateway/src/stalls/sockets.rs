//! Marks the open connections whose input has waited through a stall.
//!
//! Invariant: after a stall, every socket is inspected before any read returns. Input that arrives later is
//! fresh, so an idle connection stays usable.

use super::detector::StallDetector;
use super::listen_queue::Accepted;
use anser_proto::Tick;
use foldhash::HashMap;
use socket2::SockRef;
use std::cell::{Cell, RefCell};
use std::io;
use std::mem::MaybeUninit;
use std::pin::Pin;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

/// The sockets of one request thread. All threads share the detector.
pub(crate) struct Sockets {
    detector: Arc<StallDetector>,
    /// The end of the last stall after which all sockets were inspected.
    inspected_after: Cell<Tick>,
    open: RefCell<HashMap<u64, Weak<RefCell<Socket>>>>,
    last_id: Cell<u64>,
}

struct Socket {
    stream: TcpStream,
    ages: Rc<Ages>,
}

struct Ages {
    /// Whether any input has waited through a stall.
    is_stale: Cell<bool>,
    /// The end of the last stall before the latest read.
    read_after: Cell<Tick>,
}

/// A client's socket, beneath TLS.
pub(crate) struct WatchedSocket {
    id: u64,
    socket: Rc<RefCell<Socket>>,
    sockets: Rc<Sockets>,
}

/// Tells whether the input of one connection may still be executed.
#[derive(Clone)]
pub(crate) struct InputWatch {
    ages: Rc<Ages>,
    sockets: Rc<Sockets>,
}

impl Sockets {
    /// Spawns the local task that inspects idle sockets after a stall.
    pub(crate) fn start(detector: Arc<StallDetector>) -> Rc<Sockets> {
        let mut stalls = detector.subscribe();
        let inspected_after = Cell::new(detector.last_end());
        let sockets =
            Rc::new(Sockets { detector, inspected_after, open: RefCell::default(), last_id: Cell::new(0) });
        let inspector = Rc::clone(&sockets);
        tokio::task::spawn_local(async move {
            while stalls.changed().await.is_ok() {
                inspector.last_stall_end();
            }
        });
        sockets
    }

    pub(crate) fn detector(&self) -> &Arc<StallDetector> {
        &self.detector
    }

    /// Starts to watch a new connection.
    pub(crate) fn watch(self: &Rc<Sockets>, accepted: Accepted) -> (WatchedSocket, InputWatch) {
        let watch = self.watch_nothing();
        let socket = Socket { stream: accepted.socket, ages: Rc::clone(&watch.ages) };
        if accepted.newer_than != watch.ages.read_after.get() {
            socket.inspect();
        }
        let socket = Rc::new(RefCell::new(socket));
        self.last_id.update(|id| id + 1);
        let id = self.last_id.get();
        self.open.borrow_mut().insert(id, Rc::downgrade(&socket));
        (WatchedSocket { id, socket, sockets: Rc::clone(self) }, watch)
    }

    /// A watch without a socket, whose input was all read just now.
    pub(crate) fn watch_nothing(self: &Rc<Sockets>) -> InputWatch {
        let ages = Ages { is_stale: Cell::new(false), read_after: Cell::new(self.last_stall_end()) };
        InputWatch { ages: Rc::new(ages), sockets: Rc::clone(self) }
    }

    /// The end of the last stall, after which every socket has now been inspected.
    fn last_stall_end(&self) -> Tick {
        let end = self.detector.last_end();
        if self.inspected_after.replace(end) != end {
            self.open
                .borrow()
                .values()
                .filter_map(Weak::upgrade)
                .for_each(|socket| socket.borrow().inspect());
        }
        end
    }
}

impl Socket {
    /// Marks the socket if it has unread input. It asks the kernel, since the runtime may not know yet.
    fn inspect(&self) {
        if SockRef::from(&self.stream).peek(&mut [MaybeUninit::uninit()]).is_ok_and(|bytes| bytes > 0) {
            self.ages.is_stale.set(true);
        }
    }
}

impl InputWatch {
    /// Whether the input that the caller is about to use has waited through a stall. If so, all later input
    /// is stale too.
    pub(crate) fn has_waited(&self) -> bool {
        if self.has_stalled_since_read() {
            self.ages.is_stale.set(true);
        }
        self.is_stale()
    }

    /// Whether any input has waited through a stall.
    pub(crate) fn is_stale(&self) -> bool {
        self.ages.is_stale.get()
    }

    /// Whether the process has stalled since the latest read. Input that is still buffered has then waited.
    pub(crate) fn has_stalled_since_read(&self) -> bool {
        self.sockets.last_stall_end() != self.ages.read_after.get()
    }

    /// Counts all input as fresh, unless another stall has followed the one that ended at `stall_end`.
    /// Returns whether it does.
    pub(crate) fn renew(&self, stall_end: Tick) -> bool {
        let is_last = self.sockets.last_stall_end() == stall_end;
        if is_last {
            self.ages.is_stale.set(false);
            self.ages.read_after.set(stall_end);
        }
        is_last
    }
}

impl WatchedSocket {
    fn with_stream<T>(&self, call: impl FnOnce(Pin<&mut TcpStream>) -> T) -> T {
        call(Pin::new(&mut self.socket.borrow_mut().stream))
    }
}

impl Drop for WatchedSocket {
    fn drop(&mut self) {
        self.sockets.open.borrow_mut().remove(&self.id);
    }
}

impl AsyncRead for WatchedSocket {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let filled = buffer.filled().len();
        ready!(self.with_stream(|stream| stream.poll_read(cx, buffer)))?;
        if buffer.filled().len() > filled {
            // The check follows the read, since the process can stall at any instruction.
            let inspected_after = self.sockets.inspected_after.get();
            let stall_end = self.sockets.last_stall_end();
            let ages = &self.socket.borrow().ages;
            ages.is_stale.update(|is_stale| is_stale || stall_end != inspected_after);
            ages.read_after.set(stall_end);
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for WatchedSocket {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.with_stream(|stream| stream.poll_write(cx, bytes))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.with_stream(|stream| stream.poll_write_vectored(cx, parts))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.with_stream(|stream| stream.poll_flush(cx))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.with_stream(|stream| stream.poll_shutdown(cx))
    }
}
