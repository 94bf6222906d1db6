//! Copies a replica's files for another node, in the same way as a backup.
//!
//! Each segment is verified first, so corruption does not spread.

use super::replica::ReplicaHandle;
use crate::limits::SHARD;
use courant_storage::{Backup, Damaged, LaneId, ReadError};
use std::io;

/// The most bytes in one piece of a file.
const PIECE_BYTES: usize = 512 << 10;

impl ReplicaHandle {
    /// Passes the files to `send` piece by piece, with their names. They contain every record that
    /// was stored before the call. Blocks on disk I/O.
    pub fn export(&self, send: &mut dyn FnMut(&str, Vec<u8>) -> io::Result<()>) -> io::Result<()> {
        self.sync().map_err(io::Error::other)?;
        let backup = Backup::begin(&self.shared.local.disk).map_err(io::Error::other)?;
        for (at, name) in backup.names().enumerate() {
            let verified = backup.verify(at).map_err(io::Error::other)?;
            for damaged in &verified.damaged {
                self.repair(&backup, at, damaged)?;
            }
            let mut offset = 0;
            while offset < verified.bytes {
                let left = usize::try_from(verified.bytes - offset).unwrap_or(usize::MAX);
                let mut piece = vec![0; left.min(PIECE_BYTES)];
                let read = backup.read_at(at, &mut piece, offset)?;
                if read == 0 {
                    return Err(io::ErrorKind::UnexpectedEof.into());
                }
                piece.truncate(read);
                offset += read as u64;
                send(name, piece)?;
            }
        }
        let files = backup.small_files().map_err(io::Error::other)?;
        files.into_iter().try_for_each(|(name, contents)| send(name, contents))
    }

    /// Repairs a corrupt range before it is copied. A body that no reachable node has is copied as
    /// it is, with the checksum that reveals it, because the receiver may be needed for a majority.
    fn repair(&self, backup: &Backup, at: usize, damaged: &Damaged) -> io::Result<()> {
        let bodies = backup.corrupt_bodies(at, damaged);
        let Some(bodies) = bodies.filter(|all| all.iter().all(|(lane, _)| *lane == LaneId(SHARD)))
        else {
            let error = ReadError::Rotten { file: damaged.file.clone(), offset: damaged.offset };
            self.shared.peers.report_corruption(&error.to_string());
            return Err(io::Error::other(error));
        };
        for (_, seq) in bodies {
            let _ = self.shared.read_body(seq.0, &mut Vec::new());
        }
        Ok(())
    }
}
