//! Reads standard input with a size limit, either by line or all at once.
//!
//! A line ends with `\n` or `\r\n`, which is optional for the last line. A leading byte-order mark
//! is removed. The buffer never holds more than the maximum line length plus one read.

use anyhow::{Context, bail};
use tokio::io::{AsyncRead, AsyncReadExt};

use crate::encoding;

const READ_BYTES: usize = 64 * 1024;

/// The most bytes that are removed from a line: a byte-order mark and `\r`.
const AROUND_LINE_BYTES: usize = encoding::MARK.len() + 1;

/// Lines of an input that arrives piece by piece.
#[derive(Debug)]
pub(crate) struct Lines<R> {
    reader: R,
    buffer: Vec<u8>,
    /// Where the next line begins.
    head: usize,
    /// Up to here there is known to be no line end after `head`.
    searched: usize,
    is_ended: bool,
    /// No line was taken yet.
    is_first: bool,
    line_bytes_max: usize,
}

impl<R: AsyncRead + Unpin> Lines<R> {
    /// Lines of `reader`, of at most `line_bytes_max` bytes each.
    pub(crate) fn new(reader: R, line_bytes_max: usize) -> Self {
        let buffer = Vec::with_capacity(READ_BYTES);
        let (is_ended, is_first) = (false, true);
        Self { reader, buffer, head: 0, searched: 0, is_ended, is_first, line_bytes_max }
    }

    /// Returns the next line that has already been read.
    pub(crate) fn next(&mut self) -> anyhow::Result<Option<&[u8]>> {
        let unseen = &self.buffer[self.searched..];
        let (end, after) = match unseen.iter().position(|&byte| byte == b'\n') {
            Some(at) => (self.searched + at, self.searched + at + 1),
            None if self.is_ended && self.head < self.buffer.len() => {
                (self.buffer.len(), self.buffer.len())
            }
            None => {
                self.searched = self.buffer.len();
                if self.searched - self.head > self.line_bytes_max + AROUND_LINE_BYTES {
                    bail!("an input line exceeds the limit of {} bytes", self.line_bytes_max);
                }
                return Ok(None);
            }
        };
        let start = std::mem::replace(&mut self.head, after);
        self.searched = after;
        let mut line = &self.buffer[start..end];
        if end < after {
            line = line.strip_suffix(b"\r").unwrap_or(line);
        }
        if std::mem::take(&mut self.is_first) {
            if encoding::is_marked_utf16(line) {
                bail!("cannot read stdin: {}", encoding::NotUtf8::Utf16);
            }
            line = encoding::without_mark(line);
        }
        if line.len() > self.line_bytes_max {
            bail!("an input line exceeds the limit of {} bytes", self.line_bytes_max);
        }
        Ok(Some(line))
    }

    /// Returns true if every line was taken.
    pub(crate) fn is_done(&self) -> bool {
        self.is_ended && self.head == self.buffer.len()
    }

    /// Returns true if no more bytes will come.
    pub(crate) fn is_ended(&self) -> bool {
        self.is_ended
    }

    /// Reads once. This is cancel safe.
    pub(crate) async fn fill(&mut self) -> anyhow::Result<()> {
        self.searched -= self.head;
        self.buffer.drain(..std::mem::take(&mut self.head));
        self.buffer.reserve(READ_BYTES);
        let read = self.reader.read_buf(&mut self.buffer).await.context("cannot read stdin")?;
        self.is_ended = read == 0;
        Ok(())
    }
}

/// All of `reader`, of at most `bytes_max` bytes.
pub(crate) async fn read_whole(
    reader: impl AsyncRead + Unpin,
    bytes_max: usize,
) -> anyhow::Result<Vec<u8>> {
    let mut whole = Vec::new();
    let mut bounded = reader.take(bytes_max as u64 + 1);
    bounded.read_to_end(&mut whole).await.context("cannot read stdin")?;
    if whole.len() > bytes_max {
        bail!(
            "stdin exceeds the maximum body size of {bytes_max} bytes. To publish each line as a \
             message, add --lines"
        );
    }
    Ok(whole)
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn lines(input: &[u8], line_bytes_max: usize) -> anyhow::Result<Vec<Vec<u8>>> {
        let mut lines = Lines::new(input, line_bytes_max);
        let mut all = Vec::new();
        while !lines.is_done() {
            match lines.next()? {
                Some(line) => all.push(line.to_vec()),
                None => lines.fill().await?,
            }
        }
        Ok(all)
    }

    #[tokio::test]
    async fn lines_have_no_ends_and_no_mark() {
        let all = lines(b"one\n\ntwo\r\nthr\ree\r", 10).await.unwrap();
        assert_eq!(all, [&b"one"[..], b"", b"two", b"thr\ree\r"]);
        assert_eq!(lines(b"", 10).await.unwrap(), [b""; 0]);
        assert_eq!(lines(b"\n", 10).await.unwrap(), [b""]);
        let all = lines(b"\xef\xbb\xbfone\r\n\xef\xbb\xbftwo", 6).await.unwrap();
        assert_eq!(all, [&b"one"[..], b"\xef\xbb\xbftwo"]);
        let error = lines(b"\xff\xfeo\0n\0e\0\n\0", 10).await.unwrap_err();
        assert!(error.to_string().contains("save it as UTF-8"), "{error}");
    }

    #[tokio::test]
    async fn a_line_that_is_too_long_is_an_error() {
        assert!(lines(b"1234\n", 4).await.is_ok());
        assert!(lines(b"12345\n", 4).await.is_err());
        assert!(lines(b"12345", 4).await.is_err());
    }

    #[tokio::test]
    async fn lines_longer_than_a_read_come_whole() {
        let long = vec![b'x'; 3 * READ_BYTES];
        let input = [&long[..], b"\n", &long[..]].concat();
        assert_eq!(lines(&input, long.len()).await.unwrap(), [long.clone(), long]);
    }

    #[tokio::test]
    async fn the_whole_is_bounded() {
        assert_eq!(read_whole(&b"abc\n"[..], 4).await.unwrap(), b"abc\n");
        assert!(read_whole(&b"abcde"[..], 4).await.is_err());
    }
}
