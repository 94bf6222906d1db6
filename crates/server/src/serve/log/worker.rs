//! The thread that writes the log, so that a slow reader does not block the code that logs.
//!
//! Lines wait in one buffer of limited size, which the thread takes and writes all at once. While
//! the buffer is full, new lines are dropped and counted. The count is written in their place as
//! soon as there is space again.

use std::io::{self, Write};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

/// Bytes that may wait: some thousand lines.
const WAITING_BYTES_MAX: usize = 1 << 20;

#[derive(Debug, Default)]
struct Buffer {
    waiting: Vec<u8>,
    /// Lines that came after `waiting` was full.
    left_out: u64,
    /// The thread has written all that it took.
    is_idle: bool,
}

/// Where lines are handed over. A clone is the same buffer.
#[derive(Clone, Debug, Default)]
pub(super) struct Lines(Arc<(Mutex<Buffer>, Condvar)>);

impl Lines {
    /// Starts the thread. `report` writes how many lines were left out.
    pub(super) fn start(
        mut output: impl Write + Send + 'static,
        report: impl Fn(u64) + Send + 'static,
    ) -> io::Result<Self> {
        let lines = Self::default();
        let taken_by = lines.clone();
        let work = move || {
            loop {
                let (waiting, left_out) = taken_by.take();
                // There is nobody to tell that stderr is gone.
                let _ = output.write_all(&waiting).and_then(|()| output.flush());
                if left_out > 0 {
                    report(left_out);
                }
            }
        };
        std::thread::Builder::new().name("log".to_owned()).spawn(work)?;
        Ok(lines)
    }

    /// Waits until everything is written, at most so long.
    pub(super) fn flush(&self, within: Duration) {
        let is_busy = |buffer: &mut Buffer| {
            !buffer.is_idle || !buffer.waiting.is_empty() || buffer.left_out > 0
        };
        self.0.1.wait_while_for(&mut self.0.0.lock(), is_busy, within);
    }

    /// Waits for lines and takes them; (lines, how many are missing after them).
    fn take(&self) -> (Vec<u8>, u64) {
        let mut buffer = self.0.0.lock();
        buffer.is_idle = true;
        self.0.1.notify_all();
        let is_empty = |buffer: &mut Buffer| buffer.waiting.is_empty() && buffer.left_out == 0;
        self.0.1.wait_while(&mut buffer, is_empty);
        buffer.is_idle = false;
        (std::mem::take(&mut buffer.waiting), std::mem::take(&mut buffer.left_out))
    }
}

/// Takes one line at a time, whole; never waits and never fails.
impl Write for Lines {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let mut buffer = self.0.0.lock();
        // Later lines stay behind the gap.
        if buffer.left_out > 0 || buffer.waiting.len() + line.len() > WAITING_BYTES_MAX {
            buffer.left_out += 1;
        } else {
            buffer.waiting.extend_from_slice(line);
        }
        self.0.1.notify_all();
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

    use super::*;

    const LONG: Duration = Duration::from_mins(1);

    /// An output whose reader takes one write at a time.
    struct Slow(SyncSender<Vec<u8>>);

    impl Write for Slow {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.send(bytes.to_vec()).map_err(|_| io::ErrorKind::BrokenPipe)?;
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    fn slow() -> (Lines, Receiver<Vec<u8>>) {
        let (sender, receiver) = sync_channel(0);
        let report = sender.clone();
        let report = move |count: u64| report.send(format!("-{count}\n").into_bytes()).unwrap();
        (Lines::start(Slow(sender), report).unwrap(), receiver)
    }

    #[test]
    fn lines_come_in_order_and_the_missing_ones_are_counted() {
        let (mut lines, output) = slow();
        let line = |number: usize| format!("{number:0>1023}\n");
        lines.write_all(b"first\n").unwrap();
        // The thread holds it until it is read; the buffer fills behind it.
        while !lines.0.0.lock().waiting.is_empty() {
            std::thread::yield_now();
        }
        for number in 0..1034 {
            lines.write_all(line(number).as_bytes()).unwrap();
        }
        lines.write_all(b"short\n").unwrap();
        assert_eq!(output.recv_timeout(LONG).unwrap(), b"first\n");
        let rest = output.recv_timeout(LONG).unwrap();
        assert!(rest == (0..1024).map(line).collect::<String>().into_bytes());
        assert_eq!(output.recv_timeout(LONG).unwrap(), b"-11\n");
        lines.write_all(b"last\n").unwrap();
        assert_eq!(output.recv_timeout(LONG).unwrap(), b"last\n");
        lines.flush(LONG);
    }

    #[test]
    fn nobody_waits_longer_than_asked() {
        let (mut lines, output) = slow();
        lines.write_all(b"never read\n").unwrap();
        lines.flush(Duration::from_millis(1));
        drop(output);
        // A reader that is gone is no reason to wait either.
        lines.flush(LONG);
    }
}
