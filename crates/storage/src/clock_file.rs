//! The `clock` file, which records the caller's time together with the system clocks at that
//! moment.
//!
//! ```text
//!  0           8         12    16          24        32        40        56
//!  ┌───────────┬─────────┬─────┬───────────┬─────────┬─────────┬─────────┐
//!  │ "courclk" │ version │ crc │ caller ms │ wall ms │ boot ms │ boot id │
//!  └───────────┴─────────┴─────┴───────────┴─────────┴─────────┴─────────┘
//! ```
//!
//! The file is overwritten in place. Recovery succeeds even if it is missing or corrupt.

use std::io;

use crate::checksum::{STAMP_BYTES, stamp};
use crate::disk::{Disk, open_or_create, read_full, write_full};
use crate::frame::Fields;

/// The file.
pub(crate) const NAME: &str = "clock";

const MAGIC: [u8; 8] = *b"courclk\0";
const VERSION: u32 = 1;
const FILE_BYTES: usize = 56;

/// What several clocks said at one moment, in milliseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ClockReading {
    /// The caller's time.
    pub caller_ms: u64,
    /// Since 1970, by the clock on the wall, which people and programs set.
    pub wall_ms: u64,
    /// Since the machine started, with the time that it slept.
    pub boot_ms: u64,
    /// Which start of the machine that was; 0: unknown.
    pub boot_id: u128,
}

impl ClockReading {
    /// Reads what was written last; `None` if there is nothing intact.
    pub fn read(disk: &dyn Disk) -> Option<ClockReading> {
        let mut bytes = [0; FILE_BYTES];
        read_full(&*disk.open(NAME).ok()?, &mut bytes, 0).ok()?;
        ClockReading::decode(&bytes)
    }

    /// Replaces it durably.
    pub fn write(&self, disk: &dyn Disk) -> io::Result<()> {
        let file = open_or_create(disk, NAME)?;
        write_full(&*file, &self.encode(), 0)?;
        file.sync_data()
    }

    fn encode(&self) -> [u8; FILE_BYTES] {
        let mut bytes = [0; FILE_BYTES];
        bytes[16..24].copy_from_slice(&self.caller_ms.to_le_bytes());
        bytes[24..32].copy_from_slice(&self.wall_ms.to_le_bytes());
        bytes[32..40].copy_from_slice(&self.boot_ms.to_le_bytes());
        bytes[40..56].copy_from_slice(&self.boot_id.to_le_bytes());
        let stamp = stamp(MAGIC, VERSION, &bytes[STAMP_BYTES..]);
        bytes[..STAMP_BYTES].copy_from_slice(&stamp);
        bytes
    }

    fn decode(bytes: &[u8; FILE_BYTES]) -> Option<ClockReading> {
        if bytes[..STAMP_BYTES] != stamp(MAGIC, VERSION, &bytes[STAMP_BYTES..]) {
            return None;
        }
        ClockReading::take(&mut Fields(&bytes[STAMP_BYTES..]))
    }

    /// Decodes the fields, which a database stores in the same layout as the file.
    pub(crate) fn take(fields: &mut Fields<'_>) -> Option<ClockReading> {
        let (caller_ms, wall_ms, boot_ms) = (fields.u64()?, fields.u64()?, fields.u64()?);
        let boot_id = u128::from_le_bytes(fields.array()?);
        Some(ClockReading { caller_ms, wall_ms, boot_ms, boot_id })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sim::SimDisk;

    #[test]
    fn what_was_written_is_read_and_damage_is_seen() {
        let disk = SimDisk::new().mount();
        assert_eq!(ClockReading::read(&*disk), None);
        let reading = ClockReading { caller_ms: 1, wall_ms: 2, boot_ms: 3, boot_id: 4 << 90 | 5 };
        for caller_ms in [7, 8] {
            let reading = ClockReading { caller_ms, ..reading };
            reading.write(&*disk).unwrap();
            assert_eq!(ClockReading::read(&*disk), Some(reading));
        }
        let bytes = reading.encode();
        for bit in 0..bytes.len() * 8 {
            let mut damaged = bytes;
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(ClockReading::decode(&damaged), None, "bit {bit}");
        }
    }
}
