//! Reads all frames of the source of a copy, without changing its data.

use super::{Location, not_opened, text, unless_down};
use courant_storage::tables::{NO_TABLES, TableOptions, TableStore};
use courant_storage::{
    CLUSTER_DIRECTORY, Check, ClockReading, Disk, Frame, LaneId, Outcome, RealDisk, Seen, Seq,
    Store, kind,
};
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;

const NO_STORE: &str = "the database does not contain a Courant store. Check the URL, and that the \
                        source comes before the target";

/// The metadata of a store.
pub(super) struct Facts {
    pub(super) origins: Vec<(LaneId, Seq)>,
    pub(super) clock: Option<ClockReading>,
    /// Whether it was closed cleanly. If not, the next broker marks possible redeliveries.
    pub(super) is_clean: bool,
}

/// A locked store.
pub(super) enum Source {
    Directory { check: Box<Check>, clock: Option<ClockReading> },
    Tables { store: Box<TableStore>, is_clean: bool },
}

impl Source {
    pub(super) fn open(location: &Location) -> Result<Self, String> {
        let tables = match location {
            Location::Directory(path) => return Self::directory(path),
            Location::Tables(tables) => Arc::clone(tables),
        };
        let options = TableOptions { migrate: false, ..TableOptions::default() };
        let opened = TableStore::open(tables, options, &mut unless_down);
        let (store, recovered) = opened.map_err(not_opened).map_err(|reason| {
            if reason.starts_with(NO_TABLES) { NO_STORE.to_owned() } else { reason }
        })?;
        if store.usage().files == 0 {
            return Err(NO_STORE.to_owned());
        }
        Ok(Self::Tables { store: Box::new(store), is_clean: recovered.clean })
    }

    fn directory(path: &Path) -> Result<Self, String> {
        if !path.is_dir() {
            return Err("there is no such data directory. A SQLite file needs the prefix sqlite:"
                .to_owned());
        }
        if path.join(CLUSTER_DIRECTORY).exists() {
            return Err(
                "the directory belongs to a cluster member, and may lack messages that the \
                        cluster has confirmed. Back up a node with `courant backup`, restore the \
                        backup into a new directory, and copy that directory"
                    .to_owned(),
            );
        }
        let disk: Arc<dyn Disk> = Arc::new(text(RealDisk::new(path))?);
        let check = Box::new(text(Check::begin(&disk))?);
        Ok(Self::Directory { check, clock: ClockReading::read(&*disk) })
    }

    /// Returns the store. A directory must have been read first.
    pub(super) fn store(&self) -> &dyn Store {
        match self {
            Self::Directory { check, .. } => &**check,
            Self::Tables { store, .. } => &**store,
        }
    }

    /// Returns the storage format.
    pub(super) fn version(&self) -> u32 {
        match self {
            Self::Directory { check, .. } => check.version(),
            Self::Tables { store, .. } => store.version(),
        }
    }

    /// Returns an estimate of the bytes to read.
    pub(super) fn bytes(&self) -> u64 {
        match self {
            Self::Directory { check, .. } => check.bytes(),
            Self::Tables { store, .. } => store.usage().disk_bytes,
        }
    }

    /// Shows the frames in append order until `visit` breaks. Fails if any is corrupt.
    pub(super) fn read(
        &mut self,
        visit: &mut dyn FnMut(&Frame<'_>) -> ControlFlow<()>,
    ) -> Result<Facts, String> {
        let mut show = |frame: &Frame<'_>| {
            if kind::is_callers(frame.kind) { visit(frame) } else { ControlFlow::Continue(()) }
        };
        match self {
            Self::Tables { store, is_clean } => {
                text(store.export(&mut |frame| show(&frame)))?;
                Ok(Facts { origins: store.origins(), clock: store.clock(), is_clean: *is_clean })
            }
            Self::Directory { check, clock } => {
                let checked = text(check.run(&mut |seen: &Seen<'_>| show(&seen.frame)))?;
                if let Some(fault) = checked.faults.iter().find(|it| it.outcome != Outcome::Mended)
                {
                    return Err(format!(
                        "{} is corrupt at offset {}. Run `courant check` on the directory",
                        fault.at.file, fault.at.offset
                    ));
                }
                Ok(Facts { origins: checked.origins, clock: *clock, is_clean: checked.clean })
            }
        }
    }
}
