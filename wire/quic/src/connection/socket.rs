//! The UDP socket of an endpoint. It differs from quinn's in three respects. A receive that does not fill its
//! buffers has emptied the socket, so it is not followed by a second one that could only fail. It can measure
//! the [`ReceiveDelay`]. And it enforces the limit on [`amplification`].

use crate::connection::amplification;
use crate::connection::receive_delay::{DelayMarker, ReceiveDelay};
use quinn::udp::{RecvMeta, Transmit, UdpSocketState};
use quinn::{AsyncUdpSocket, UdpPoller};
use std::fmt;
use std::io::{self, IoSliceMut};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tokio::io::Interest;

/// A socket that the runtime in which it was created polls. Any thread can send on it.
#[derive(Debug)]
pub(super) struct QuicSocket {
    io: Arc<tokio::net::UdpSocket>,
    state: UdpSocketState,
    /// The address at which the socket reaches itself.
    own_address: SocketAddr,
    delay: Option<Arc<ReceiveDelay>>,
}

/// The address at which this host reaches a socket that is bound to `address`.
pub(crate) fn reachable_locally(mut address: SocketAddr) -> SocketAddr {
    match address.ip() {
        IpAddr::V4(Ipv4Addr::UNSPECIFIED) => address.set_ip(Ipv4Addr::LOCALHOST.into()),
        IpAddr::V6(Ipv6Addr::UNSPECIFIED) => address.set_ip(Ipv6Addr::LOCALHOST.into()),
        _ => {}
    }
    address
}

impl QuicSocket {
    pub fn new(socket: std::net::UdpSocket, delay: Option<Arc<ReceiveDelay>>) -> io::Result<QuicSocket> {
        let state = UdpSocketState::new((&socket).into())?;
        let io = Arc::new(tokio::net::UdpSocket::from_std(socket)?);
        if let Some(delay) = &delay {
            delay.set_buffer_bytes(socket2::SockRef::from(&*io).recv_buffer_size()?);
            delay.set_socket(&io);
        }
        let own_address = reachable_locally(io.local_addr()?);
        Ok(QuicSocket { io, state, own_address, delay })
    }

    /// Passes the result of a receive to the measurement. quinn discards the markers as malformed packets.
    fn measure(&self, buffers: &[IoSliceMut<'_>], received: &[RecvMeta]) {
        let Some(delay) = &self.delay else { return };
        if !received.is_empty() {
            delay.count_batch();
        }
        if received.len() < buffers.len() {
            return delay.socket_emptied();
        }
        for (buffer, meta) in buffers.iter().zip(received) {
            if meta.addr == self.own_address
                && let Some(Ok(marker)) = buffer.get(..meta.len).map(DelayMarker::try_from)
            {
                delay.marker_received(marker);
            }
        }
        if let Some(marker) = delay.socket_read(received.iter().map(|meta| meta.len)) {
            // If it is lost, the delay grows until the next marker arrives or the socket is empty.
            let _ = self.io.try_send_to(&marker, self.own_address);
        }
    }
}

impl AsyncUdpSocket for QuicSocket {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        Box::pin(SendPoller { socket: self, waiting: None })
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        if !amplification::admit(transmit) {
            // To quinn, the network has lost it.
            return Ok(());
        }
        self.io.try_io(Interest::WRITABLE, || self.state.send((&*self.io).into(), transmit))
    }

    fn poll_recv(
        &self,
        cx: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        meta: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        let mut count = 0;
        while count == 0 {
            ready!(self.io.poll_recv_ready(cx))?;
            // `WouldBlock` clears the readiness, unless a packet has arrived meanwhile. Other errors concern
            // earlier packets, and quinn's socket ignores them too.
            let _ = self.io.try_io(Interest::READABLE, || {
                count = self.state.recv((&*self.io).into(), buffers, meta)?;
                if count < buffers.len() { Err(io::ErrorKind::WouldBlock.into()) } else { Ok(()) }
            });
            self.measure(buffers, meta.get(..count).unwrap_or_default());
        }
        Poll::Ready(Ok(count))
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.io.local_addr()
    }

    fn may_fragment(&self) -> bool {
        self.state.may_fragment()
    }

    fn max_transmit_segments(&self) -> usize {
        self.state.max_gso_segments()
    }

    fn max_receive_segments(&self) -> usize {
        self.state.gro_segments()
    }
}

/// Lets one connection wait for room in the send buffer. `poll_send_ready` would wake only one of several.
struct SendPoller {
    socket: Arc<QuicSocket>,
    waiting: Option<Pin<Box<dyn Future<Output = io::Result<()>> + Send + Sync>>>,
}

impl UdpPoller for SendPoller {
    fn poll_writable(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let SendPoller { socket, waiting } = &mut *self;
        if waiting.is_none() && socket.io.try_io(Interest::WRITABLE, || Ok(())).is_ok() {
            return Poll::Ready(Ok(()));
        }
        let writable = waiting.get_or_insert_with(|| {
            let socket = Arc::clone(socket);
            Box::pin(async move { socket.io.writable().await })
        });
        let result = ready!(writable.as_mut().poll(cx));
        *waiting = None;
        Poll::Ready(result)
    }
}

impl fmt::Debug for SendPoller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SendPoller")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quinn::Runtime;
    use quinn::udp::BATCH_SIZE;
    use std::future::poll_fn;
    use std::net::UdpSocket;
    use std::time::Duration;

    #[tokio::test]
    async fn no_packet_is_left_behind_after_a_full_or_partial_batch() {
        let bind = || UdpSocket::bind("127.0.0.1:0").unwrap();
        let sender = bind();
        let socket = QuicSocket::new(bind(), None).unwrap();
        let mut storage = [[0; 16]; BATCH_SIZE];
        let mut meta = [RecvMeta::default(); BATCH_SIZE];
        let mut buffers = storage.each_mut().map(|buffer| IoSliceMut::new(buffer));
        for packets in [1, BATCH_SIZE, 1, BATCH_SIZE + 1, 2 * BATCH_SIZE, 2] {
            for _ in 0..packets {
                sender.send_to(b"packet", socket.local_addr().unwrap()).unwrap();
            }
            let mut received = 0;
            while received < packets {
                let batch = poll_fn(|cx| socket.poll_recv(cx, &mut buffers, &mut meta));
                received += tokio::time::timeout(Duration::from_secs(30), batch).await.unwrap().unwrap();
            }
            assert_eq!(received, packets);
        }
    }

    #[tokio::test]
    async fn marker_passes_through_a_backlogged_socket() {
        let sender = UdpSocket::bind("127.0.0.1:0").unwrap();
        let delay = Arc::new(ReceiveDelay::new([]));
        let socket =
            QuicSocket::new(UdpSocket::bind("0.0.0.0:0").unwrap(), Some(Arc::clone(&delay))).unwrap();
        socket.io.writable().await.unwrap();
        tokio::time::pause();
        let mut storage = [[0; 32]; BATCH_SIZE];
        let mut meta = [RecvMeta::default(); BATCH_SIZE];
        let mut buffers = storage.each_mut().map(|buffer| IoSliceMut::new(buffer));
        for _ in 0..10 {
            for _ in 0..BATCH_SIZE {
                sender.send_to(b"packet", socket.own_address).unwrap();
            }
            tokio::time::advance(Duration::from_millis(100)).await;
            poll_fn(|cx| socket.poll_recv(cx, &mut buffers, &mut meta)).await.unwrap();
        }
        assert_eq!(delay.current(None).unwrap().waited_us, 95_000, "the age of the previous read's marker");
        poll_fn(|cx| socket.poll_recv(cx, &mut buffers, &mut meta)).await.unwrap();
        assert_eq!(delay.current(None), None);
        assert_eq!(delay.batches(), 11);
        assert!(delay.is_socket_empty());
    }

    #[tokio::test]
    async fn datagram_beyond_the_amplification_limit_is_dropped() {
        fn transmit(destination: SocketAddr, contents: &[u8]) -> Transmit<'_> {
            Transmit { destination, ecn: None, contents, segment_size: None, src_ip: None }
        }
        let receiver = UdpSocket::bind("127.0.0.1:0").unwrap();
        receiver.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
        let to = receiver.local_addr().unwrap();
        let socket = QuicSocket::new(UdpSocket::bind("127.0.0.1:0").unwrap(), None).unwrap();
        socket.io.writable().await.unwrap();
        tokio::time::pause();
        let (report, sent) = tokio::sync::oneshot::channel();
        amplification::LimitingRuntime::default().spawn(Box::pin(async move {
            amplification::announce_transmit(true);
            assert!(amplification::admit(&transmit(socket.own_address, b"handshake")));
            let excess = transmit(to, &[0; 1200]);
            assert!((0..1000).any(|_| !amplification::admit(&excess)));
            socket.try_send(&excess).unwrap();
            amplification::announce_transmit(true);
            socket.try_send(&transmit(to, &[1; 1200])).unwrap();
            report.send(()).unwrap();
        }));
        sent.await.unwrap();
        let mut first = [0; 1200];
        receiver.recv(&mut first).unwrap();
        assert_eq!(first, [1; 1200]);
    }

    #[tokio::test]
    async fn every_waiting_sender_is_woken() {
        // A new socket is not known to be writable until the runtime has polled it.
        let socket = Arc::new(QuicSocket::new(UdpSocket::bind("127.0.0.1:0").unwrap(), None).unwrap());
        let mut senders = tokio::task::JoinSet::new();
        for _ in 0..3 {
            let mut poller = Arc::clone(&socket).create_io_poller();
            senders.spawn(poll_fn(move |cx| poller.as_mut().poll_writable(cx)));
        }
        let woken = tokio::time::timeout(Duration::from_secs(30), senders.join_all()).await.unwrap();
        assert!(woken.iter().all(Result::is_ok));
    }
}
