//! The bytes that wait for a socket.

use crate::net::socket::Writer;
use courant::Flush;
use std::collections::VecDeque;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;

/// A buffer with a larger capacity is freed once it is empty.
const KEEP_BYTES: usize = 64 * 1024;
/// A buffer of this length is worth a write of its own, so it is queued instead of copied.
const LARGE_BYTES: usize = 64 * 1024;

/// The sending side of one connection, below its protocol.
#[derive(Debug)]
pub(crate) struct Sending {
    socket: Arc<Writer>,
    /// The newest buffer, which the protocol appends to.
    pub(crate) out: Vec<u8>,
    /// The buffers that are sent before `out`, and the sum of their lengths.
    earlier: VecDeque<Vec<u8>>,
    earlier_bytes: usize,
    /// How much of the oldest buffer has been written.
    taken: usize,
    /// Whether TLS still holds encrypted bytes.
    is_unsent: bool,
}

impl Sending {
    pub(crate) fn new(socket: Arc<Writer>) -> Self {
        let (out, earlier) = (Vec::new(), VecDeque::new());
        Self { socket, out, earlier, earlier_bytes: 0, taken: 0, is_unsent: false }
    }

    /// Adds bytes. It may take the vector and leave an empty one.
    pub(crate) fn bytes(&mut self, bytes: &mut Vec<u8>) {
        if self.out.is_empty() {
            std::mem::swap(&mut self.out, bytes);
        } else if bytes.len() >= LARGE_BYTES {
            self.continue_in(std::mem::take(bytes));
        } else {
            self.reserve(bytes.len());
            self.out.extend_from_slice(bytes);
            if bytes.capacity() > KEEP_BYTES {
                *bytes = Vec::new();
            }
        }
    }

    /// Makes capacity for `count` more bytes in `out`, without moving a large buffer.
    pub(crate) fn reserve(&mut self, count: usize) {
        if self.out.len() >= LARGE_BYTES && self.out.capacity() - self.out.len() < count {
            self.continue_in(Vec::with_capacity(count));
        } else {
            self.out.reserve(count);
        }
    }

    fn continue_in(&mut self, next: Vec<u8>) {
        self.earlier_bytes += self.out.len();
        self.earlier.push_back(std::mem::replace(&mut self.out, next));
    }

    /// Adds bytes, and copies only those that the socket does not accept at once.
    pub(crate) fn send_borrowed(&mut self, bytes: &[u8]) {
        let mut taken = 0;
        if self.held_bytes() == 0 {
            // The next flush finds a closed socket too, and reports it.
            write(&self.socket, bytes, &mut taken);
        }
        self.out.extend_from_slice(&bytes[taken..]);
    }

    /// Returns the number of bytes that the socket has not accepted yet.
    pub(crate) fn held_bytes(&self) -> usize {
        self.earlier_bytes + self.out.len() - self.taken + usize::from(self.is_unsent)
    }

    /// Writes as much as the socket accepts without waiting.
    pub(crate) fn flush(&mut self) -> Flush {
        while let Some(oldest) = self.earlier.front() {
            let written = write(&self.socket, oldest, &mut self.taken);
            if written != Flush::Done {
                return written;
            }
            self.earlier_bytes -= std::mem::take(&mut self.taken);
            self.earlier.pop_front();
        }
        match write(&self.socket, &self.out, &mut self.taken) {
            Flush::Done => {}
            Flush::Blocked => {
                self.drop_taken();
                return Flush::Blocked;
            }
            Flush::Gone => return Flush::Gone,
        }
        self.taken = 0;
        clear(&mut self.out);
        self.is_unsent = match self.socket.try_finish() {
            Ok(()) => false,
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => true,
            Err(_) => return Flush::Gone,
        };
        if self.is_unsent { Flush::Blocked } else { Flush::Done }
    }

    /// Removes the written bytes once they are most of `out`. Otherwise it would grow without limit
    /// for a client that reads just as fast as more is added.
    fn drop_taken(&mut self) {
        if self.taken > self.out.len() / 2 {
            self.out.drain(..self.taken);
            self.out.shrink_to(KEEP_BYTES.max(2 * self.out.len()));
            self.taken = 0;
        }
    }

    /// Is ready when the socket may take more.
    pub(crate) fn writable(&self) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        let socket = Arc::clone(&self.socket);
        Box::pin(async move {
            let _ = socket.writable().await;
        })
    }
}

/// Empties a buffer, and frees it if it is large.
pub(crate) fn clear(buffer: &mut Vec<u8>) {
    buffer.clear();
    if buffer.capacity() > KEEP_BYTES {
        *buffer = Vec::new();
    }
}

/// Writes `bytes` from position `taken` until the socket is full, and advances that position.
#[inline]
fn write(socket: &Writer, bytes: &[u8], taken: &mut usize) -> Flush {
    while *taken < bytes.len() {
        match socket.try_write(&bytes[*taken..]) {
            Ok(0) => return Flush::Gone,
            Ok(count) => *taken += count,
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Flush::Blocked,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(_) => return Flush::Gone,
        }
    }
    Flush::Done
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::AsyncReadExt;
    use tokio::net::{TcpListener, TcpStream};

    #[tokio::test]
    async fn what_a_slow_client_took_is_not_kept() {
        const PART: usize = 64 << 10;
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("an address");
        let mut client = TcpStream::connect(address).await.expect("a connection");
        let (server, _) = listener.accept().await.expect("a connection");
        let (_reader, writer) = server.into_split();
        let mut sending = Sending::new(Arc::new(Writer::Plain(writer)));
        let mut buffer = vec![0; PART];
        for _ in 0..1_000 {
            sending.bytes(&mut vec![0; PART]);
            // It never has everything.
            while sending.flush() == Flush::Blocked && sending.held_bytes() > 8 * PART {
                // The client may have read everything before the socket is known to have room.
                tokio::select! {
                    read = client.read(&mut buffer) => assert!(read.expect("bytes") > 0),
                    () = sending.writable() => {}
                }
            }
            let kept = sending.earlier_bytes + sending.out.len();
            assert!(kept <= 20 * PART, "{kept} bytes are kept");
        }
    }

    #[test]
    fn bytes_keep_their_order_however_they_are_added() {
        let (pipe, mut far) = crate::net::pipe::Pipe::new(false);
        let mut sending = Sending::new(Arc::new(Writer::Pipe(pipe.writer)));
        let (mut sent, mut received) = (Vec::new(), Vec::new());
        let sizes = [1, 3 * LARGE_BYTES, 700, LARGE_BYTES, LARGE_BYTES - 1];
        for (step, size) in (0..=200_u8).zip(sizes.into_iter().cycle()) {
            let mut part: Vec<u8> = (step..=250).cycle().take(size).collect();
            sent.extend_from_slice(&part);
            match step % 3 {
                0 => sending.bytes(&mut part),
                1 => sending.send_borrowed(&part),
                _ => {
                    sending.reserve(size);
                    sending.out.extend_from_slice(&part);
                }
            }
            loop {
                let flushed = sending.flush();
                while let Ok(chunk) = far.to_client.try_recv() {
                    received.extend_from_slice(&chunk);
                }
                assert_eq!(sending.held_bytes(), sent.len() - received.len());
                if flushed == Flush::Done || step % 8 != 0 {
                    break;
                }
            }
        }
        assert!(received == sent);
    }
}
