//! The manifest, which lists all segments and the origins of the lanes. A segment exists only once
//! a manifest that lists it is durable.
//!
//! ```text
//!  0           8         12      16           24       32     40         48      56
//!  ┌───────────┬─────────┬───────┬────────────┬────────┬──────┬──────────┬───────┬─────┬─ ─
//!  │ "courman" │ version │ crc   │ generation │ length │ term │ segments │ lanes │ …   │ 0
//!  └───────────┴─────────┴───────┴────────────┴────────┴──────┴──────────┴───────┴─────┴─ ─
//!   segment:  id │ generation │ last id │ length of the name │ name      lane:  lane │ origin
//! ```
//!
//! There are two identical copies (`copies`). The version applies to the whole directory.

use crate::checksum::{crc32c, crc32c_seeded};
use crate::frame::{Fields, LaneId, Seq, le_u32, le_u64, origin, put, raise};
use crate::wal::segment::Segment;

/// The highest version of a folder that this code reads.
pub const FORMAT_VERSION: u32 = 15;
/// The lowest one, which a folder keeps until something is written to it that needs another.
const FIRST_VERSION: u32 = 2;
/// The files of the two copies.
pub(crate) const NAMES: [&str; 2] = ["manifest", "manifest.2"];
/// What is written before it is renamed.
pub(crate) const NEW_NAME: &str = "manifest.new";

const MAGIC: [u8; 8] = *b"courman\0";
const VERSION_AT: usize = 8;
const CRC_AT: usize = 12;
const COVERED_FROM: usize = 16;
const LENGTH_AT: usize = 24;
const ENTRIES_AT: usize = 56;
const NAME_BYTES_MAX: usize = 255;

/// All segments, by id, and the origins, by lane.
#[derive(Debug, Clone, PartialEq, Eq, smart_default::SmartDefault)]
pub(crate) struct Manifest {
    /// Who reads the folder has to know this version.
    #[default(FIRST_VERSION)]
    pub(crate) version: u32,
    pub(crate) generation: u64,
    /// No frame that was given up had a higher term.
    pub(crate) term: u64,
    pub(crate) segments: Vec<Entry>,
    pub(crate) origins: Vec<(LaneId, Seq)>,
}

/// One segment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Entry {
    pub(crate) id: u64,
    pub(crate) generation: u64,
    /// The last of the ids that it stands for: its own, unless it was made of several.
    pub(crate) last: u64,
    pub(crate) name: String,
}

impl Entry {
    pub(crate) fn of(segment: &Segment) -> Entry {
        let (id, generation, last) = (segment.id, segment.generation, segment.last);
        Entry { id, generation, last, name: segment.name.to_string() }
    }
}

/// Why a manifest is not accepted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ManifestFault {
    Newer(u32),
    Outdated(u32),
    Rotten,
}

impl Manifest {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut bytes = MAGIC.to_vec();
        bytes.extend(self.version.to_le_bytes());
        bytes.extend([0; 4]);
        let counts = [self.segments.len() as u64, self.origins.len() as u64];
        for number in [self.generation, 0, self.term].into_iter().chain(counts) {
            bytes.extend(number.to_le_bytes());
        }
        for entry in &self.segments {
            for number in [entry.id, entry.generation, entry.last, entry.name.len() as u64] {
                bytes.extend(number.to_le_bytes());
            }
            bytes.extend(entry.name.as_bytes());
        }
        for (lane, origin) in &self.origins {
            bytes.extend(u64::from(lane.0).to_le_bytes());
            bytes.extend(origin.0.to_le_bytes());
        }
        let length = (bytes.len() as u64).to_le_bytes();
        put(&mut bytes, LENGTH_AT, &length);
        let crc = checksum(&bytes).unwrap_or(0).to_le_bytes();
        put(&mut bytes, CRC_AT, &crc);
        bytes
    }

    /// Decodes a copy; what follows its own length is not looked at.
    pub(crate) fn decode(bytes: &[u8]) -> Result<Manifest, ManifestFault> {
        if bytes.get(..MAGIC.len()) != Some(&MAGIC) {
            return Err(ManifestFault::Rotten);
        }
        match le_u32(bytes, VERSION_AT) {
            0 => return Err(ManifestFault::Rotten),
            newer if newer > FORMAT_VERSION => return Err(ManifestFault::Newer(newer)),
            older if older < FIRST_VERSION => return Err(ManifestFault::Outdated(older)),
            _ => {}
        }
        let rises = |manifest: &Manifest| {
            manifest.segments.iter().all(|entry| entry.id <= entry.last)
                && manifest.segments.is_sorted_by(|one, next| one.last < next.id)
                && manifest.origins.is_sorted_by(|(one, _), (next, _)| one < next)
        };
        decode(bytes).filter(rises).ok_or(ManifestFault::Rotten)
    }

    /// Raises the version of the folder. Returns true if that changed anything.
    pub(crate) fn raise_version(&mut self, version: u32) -> bool {
        let is_higher = self.version < version;
        self.version = self.version.max(version);
        is_higher
    }

    /// The origin of a lane.
    pub(crate) fn origin(&self, lane: LaneId) -> Seq {
        origin(&self.origins, lane)
    }

    /// Raises the origin of a lane. Returns true if that changed anything.
    pub(crate) fn raise(&mut self, lane: LaneId, origin: Seq) -> bool {
        raise(&mut self.origins, lane, origin)
    }
}

/// Covers what is behind it, and the version if that is not the first.
fn checksum(bytes: &[u8]) -> Option<u32> {
    let (version, covered) = (bytes.get(VERSION_AT..CRC_AT)?, bytes.get(COVERED_FROM..)?);
    if le_u32(bytes, VERSION_AT) == FIRST_VERSION {
        return Some(crc32c(covered));
    }
    Some(crc32c_seeded(crc32c(version), covered))
}

fn decode(bytes: &[u8]) -> Option<Manifest> {
    let length = usize::try_from(le_u64(bytes, LENGTH_AT)).ok()?;
    let bytes = bytes.get(..length)?;
    let mut fields = Fields(bytes);
    let fixed = fields.bytes(ENTRIES_AT)?;
    if checksum(bytes)? != le_u32(fixed, CRC_AT) {
        return None;
    }
    let mut manifest = Manifest {
        version: le_u32(fixed, VERSION_AT),
        generation: le_u64(fixed, 16),
        term: le_u64(fixed, 32),
        ..Manifest::default()
    };
    for _ in 0..le_u64(fixed, 40) {
        let (id, generation, last) = (fields.u64()?, fields.u64()?, fields.u64()?);
        let length = usize::try_from(fields.u64()?).ok().filter(|it| *it <= NAME_BYTES_MAX)?;
        let name = str::from_utf8(fields.bytes(length)?).ok().filter(|it| !it.contains('/'))?;
        manifest.segments.push(Entry { id, generation, last, name: name.to_owned() });
    }
    for _ in 0..le_u64(fixed, 48) {
        manifest.origins.push((LaneId(u16::try_from(fields.u64()?).ok()?), Seq(fields.u64()?)));
    }
    Some(manifest)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn manifest() -> Manifest {
        let entry = |id, last| Entry { id, generation: 1, last, name: format!("{id}.segment") };
        Manifest {
            version: 2,
            generation: 4,
            term: 9,
            segments: vec![entry(1, 1), entry(2, 5), entry(7, 7)],
            origins: vec![(LaneId(0), Seq(77)), (LaneId(0x8000), Seq(3))],
        }
    }

    #[test]
    fn reads_back_and_sees_every_flipped_bit_and_every_cut() {
        for version in [FIRST_VERSION, FORMAT_VERSION] {
            let manifest = Manifest { version, ..manifest() };
            let bytes = manifest.encode();
            assert_eq!(Manifest::decode(&bytes), Ok(manifest));
            for bit in 0..bytes.len() * 8 {
                let mut damaged = bytes.clone();
                damaged[bit / 8] ^= 1 << (bit % 8);
                assert!(Manifest::decode(&damaged).is_err(), "bit {bit} of version {version}");
            }
            for len in 0..bytes.len() {
                assert!(Manifest::decode(&bytes[..len]).is_err(), "cut to {len}");
            }
        }
    }

    #[test]
    fn what_follows_its_length_is_room_for_a_longer_one() {
        let mut bytes = manifest().encode();
        bytes.resize(4096, 0);
        assert_eq!(Manifest::decode(&bytes), Ok(manifest()));
    }

    #[test]
    fn ids_that_overlap_are_refused() {
        let mut twice = manifest();
        twice.segments[1].last = 7;
        assert_eq!(Manifest::decode(&twice.encode()), Err(ManifestFault::Rotten));
    }

    #[test]
    fn an_origin_only_rises() {
        let mut manifest = manifest();
        assert!(manifest.raise(LaneId(3), Seq(5)) && manifest.raise(LaneId(3), Seq(6)));
        assert!(!manifest.raise(LaneId(3), Seq(6)) && !manifest.raise(LaneId(3), Seq(1)));
        assert_eq!(manifest.origin(LaneId(3)), Seq(6));
        assert_eq!(Manifest::decode(&manifest.encode()), Ok(manifest));
    }

    #[test]
    fn another_version_is_told_apart_before_anything_else_is_read() {
        let mut bytes = manifest().encode();
        bytes.truncate(20);
        for (version, fault) in [(1, ManifestFault::Outdated(1)), (99, ManifestFault::Newer(99))] {
            bytes[8] = version;
            assert_eq!(Manifest::decode(&bytes), Err(fault));
        }
    }

    #[test]
    fn the_version_only_rises_and_is_kept() {
        let mut manifest = manifest();
        assert!(manifest.raise_version(3) && !manifest.raise_version(2));
        let back = Manifest::decode(&manifest.encode());
        assert_eq!(back.map(|manifest| manifest.version), Ok(3));
    }
}
