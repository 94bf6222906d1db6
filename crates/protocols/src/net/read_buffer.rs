//! Where the bytes of a read go.
//!
//! A read normally goes into a scratch buffer of the worker thread, so an idle connection has no
//! buffer. Bytes that cannot be processed yet are *carried* in a buffer of the connection. A short
//! carry is copied in front of the next read. A long one is the start of a large command, and the
//! next read goes straight into the carry.

use crate::net::socket::Reader;
use std::cell::RefCell;
use std::future::poll_fn;
use std::io;
use std::ops::Range;
use std::task::{Context, Poll, ready};
use tokio::io::ReadBuf;

/// The most bytes of one read into the scratch buffer.
pub(crate) const READ_BYTES: usize = 128 * 1024;
/// The longest carry that is copied to the scratch buffer, and the most that an empty one keeps.
const SHORT_BYTES: usize = 16 * 1024;
/// The capacity of a long carry, unless its command needs more.
const LONG_BYTES: usize = 2 * READ_BYTES;
/// The most bytes of one read ahead of the command that is being processed.
const AHEAD_BYTES: usize = 8 * 1024;

thread_local! {
    static SCRATCH: RefCell<Vec<u8>> = RefCell::new(vec![0; SHORT_BYTES + READ_BYTES]);
}

/// Reads once and passes all unprocessed bytes to `take`, which returns how many it consumed. The
/// rest is left in `carry`. Returns `None` at the end of the stream.
pub(crate) fn poll_take<T>(
    reader: &mut Reader,
    context: &mut Context<'_>,
    carry: &mut Vec<u8>,
    take: impl FnOnce(&[u8]) -> (usize, T),
) -> Poll<Option<(usize, T)>> {
    SCRATCH.with_borrow_mut(|scratch| {
        if carry.len() > SHORT_BYTES {
            reserve_read(carry);
            let read = ready!(reader.poll_append(context, carry, scratch));
            return Poll::Ready(matches!(read, Ok(1..)).then(|| {
                let taken = take(carry);
                remove(carry, 0..taken.0);
                taken
            }));
        }
        let mut buffer = ReadBuf::new(&mut scratch[SHORT_BYTES..]);
        let read = ready!(reader.poll_read(context, &mut buffer));
        let count = buffer.filled().len();
        if read.is_err() || count == 0 {
            return Poll::Ready(None);
        }
        let input = &mut scratch[SHORT_BYTES - carry.len()..SHORT_BYTES + count];
        if !carry.is_empty() {
            input[..carry.len()].copy_from_slice(carry);
            carry.clear();
        }
        let taken = take(input);
        let rest = &input[taken.0..];
        if rest.len() > SHORT_BYTES {
            carry.reserve_exact(LONG_BYTES);
        } else if taken.0 > 0 && carry.capacity() > SHORT_BYTES {
            *carry = Vec::new();
        }
        carry.extend_from_slice(rest);
        Poll::Ready(Some(taken))
    })
}

/// Makes sure that a long carry has capacity for another read.
fn reserve_read(carry: &mut Vec<u8>) {
    if carry.len() < LONG_BYTES {
        carry.reserve_exact(LONG_BYTES - carry.len());
    } else if carry.len() == carry.capacity() {
        carry.reserve(READ_BYTES);
    }
}

/// Removes processed bytes from the carry, and frees the capacity that the rest does not need.
pub(crate) fn remove(carry: &mut Vec<u8>, range: Range<usize>) {
    if range.is_empty() {
        return;
    }
    let rest = carry.len() - range.len();
    let capacity_max = if rest > SHORT_BYTES { LONG_BYTES } else { SHORT_BYTES };
    if carry.capacity() > capacity_max.max(2 * rest) {
        *carry = [&carry[..range.start], &carry[range.end..]].concat();
    } else {
        carry.drain(range);
    }
}

/// Reads a little and appends it to the carry. Returns the number of bytes, or 0 at the end.
pub(crate) async fn read_more(reader: &mut Reader, carry: &mut Vec<u8>) -> io::Result<usize> {
    poll_fn(|context| {
        SCRATCH.with_borrow_mut(|scratch| {
            let mut buffer = ReadBuf::new(&mut scratch[..AHEAD_BYTES]);
            ready!(reader.poll_read(context, &mut buffer))?;
            carry.extend_from_slice(buffer.filled());
            Poll::Ready(Ok(buffer.filled().len()))
        })
    })
    .await
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::net::pipe::Pipe;

    #[tokio::test]
    async fn commands_of_any_size_arrive_intact_and_leave_a_small_carry() {
        for size in [100, SHORT_BYTES, SHORT_BYTES + 1, LONG_BYTES, 3 * LONG_BYTES + 7] {
            for part in [1000, SHORT_BYTES, 5 * READ_BYTES] {
                let sent: Vec<u8> = (0..=250).cycle().take(4 * size + 1).collect();
                let (pipe, far) = Pipe::new(false);
                let parts: Vec<_> = sent.chunks(part).map(<[u8]>::to_vec).collect();
                tokio::spawn(async move {
                    for part in parts {
                        far.from_client.send(part.into()).await.unwrap();
                    }
                });
                let mut reader = Reader::Pipe(Box::new(pipe.reader));
                let (mut carry, mut received) = (Vec::new(), Vec::new());
                let mut take = |input: &[u8]| {
                    let whole = input.len() / size * size;
                    received.extend_from_slice(&input[..whole]);
                    (whole, ())
                };
                while poll_fn(|it| poll_take(&mut reader, it, &mut carry, &mut take))
                    .await
                    .is_some()
                {}
                assert!(carry.capacity() <= SHORT_BYTES, "{size} {part}: {}", carry.capacity());
                assert!([received, carry].concat() == sent, "{size} {part}");
            }
        }
    }
}
