//! Overwrites a corrupt body with an intact copy, while the WAL is in use.

use std::io;

use crate::checksum::crc32c;
use crate::disk::{Disk, read_full, write_full};
use crate::frame::FrameHeader;
use crate::limits::{FRAME_HEADER_BYTES, SECTOR_BYTES};
use crate::wal::chain::head_is_intact;

/// Repairs the frame at the place that a [`ReadError::Rotten`](crate::ReadError::Rotten) names.
///
/// Returns false and changes nothing if there is no intact header with the checksum of `body`. The
/// other bytes of the affected sectors are rewritten unchanged, so a crash does no further damage.
pub fn repair_body(disk: &dyn Disk, file: &str, offset: u64, body: &[u8]) -> io::Result<bool> {
    let file = disk.open_log(file)?;
    let mut fixed = [0; FRAME_HEADER_BYTES];
    read_full(&*file, &mut fixed, offset)?;
    let matches = |header: &FrameHeader| {
        header.body_len as usize == body.len() && header.body_crc == crc32c(body)
    };
    let Some(header) = FrameHeader::decode(&fixed).filter(matches) else { return Ok(false) };
    if offset + header.len() as u64 > file.len()? {
        return Ok(false);
    }
    let lead = usize::try_from(offset % SECTOR_BYTES as u64).unwrap_or(0);
    let start = offset - lead as u64;
    let mut sectors = vec![0; (lead + header.len()).next_multiple_of(SECTOR_BYTES)];
    read_full(&*file, &mut sectors, start)?;
    let frame = sectors.get_mut(lead..).filter(|frame| head_is_intact(frame, &header));
    let Some(old) = frame.and_then(|frame| frame.get_mut(header.headed_len()..header.len())) else {
        return Ok(false);
    };
    old.copy_from_slice(body);
    write_full(&*file, &sectors, start)?;
    file.sync_data()?;
    Ok(true)
}
