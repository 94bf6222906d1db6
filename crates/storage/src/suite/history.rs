//! Records the requests to a WAL and its notifications in order, and derives what must and what may
//! be found after a crash.
//!
//! - At or above a lane's origin, the recovered frames are a prefix of the appends. The prefix
//!   consists of whole appends and includes everything that was reported as committed.
//! - Each origin lies between the reported one and the requested one.
//! - Below the origin, every committed frame reads back unchanged, unless it was released.
//! - Nothing else is found.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::Mutex;

use crate::batch::Batch;
use crate::error::{Poison, ReadError};
use crate::frame::{LaneId, Seq};
use crate::sim::SimDisk;
use crate::store::{Listener, Store, Ticket};
use crate::suite::{Watch, cases, ensure};
use crate::wal::Wal;

/// Lane, seq and length of the body.
pub(super) type Shown = (u16, u64, usize);

/// Something that changes what must or may be found.
#[derive(Debug, Clone)]
pub(super) enum Event {
    /// The frames of one requested append.
    Appended(Vec<Shown>),
    /// The last append was rejected.
    Refused,
    /// This many frames of the current run were reported as committed.
    Committed(u64),
    /// The WAL was closed cleanly.
    Closed,
    /// The WAL was reopened, with this total number of frames.
    Opened(usize),
    OriginsAsked(Vec<(u16, u64)>),
    OriginsTold(Vec<(u16, u64)>),
    /// These frames are no longer needed.
    GivenUp(Vec<(u16, u64)>),
}

/// The frames that must be recovered, and those that may be.
#[derive(Debug, Clone, Default)]
pub(super) struct Expected {
    /// In append order, with the number of the append.
    pub(super) appended: Vec<(Shown, u64)>,
    /// The number of frames that were confirmed.
    pub(super) confirmed: usize,
    /// The number of frames that existed when the WAL was opened.
    opened: usize,
    appends: u64,
    told: BTreeMap<u16, u64>,
    asked: BTreeMap<u16, u64>,
    pub(super) given_up: BTreeSet<(u16, u64)>,
}

impl Expected {
    pub(super) fn take(&mut self, event: &Event) {
        match event {
            Event::Appended(frames) => {
                self.appends += 1;
                self.appended.extend(frames.iter().map(|&frame| (frame, self.appends)));
            }
            Event::Refused => {
                let last = self.appends;
                self.appended.retain(|&(_, append)| append != last);
            }
            Event::Committed(frames) => self.confirmed = self.opened + *frames as usize,
            Event::Closed => self.confirmed = self.appended.len(),
            Event::Opened(len) => {
                self.appended.truncate(*len);
                (self.opened, self.confirmed) = (*len, *len);
            }
            Event::OriginsAsked(origins) => raise(&mut self.asked, origins),
            Event::OriginsTold(origins) => raise(&mut self.told, origins),
            Event::GivenUp(frames) => self.given_up.extend(frames),
        }
    }

    /// Returns the last reported origin of a lane.
    pub(super) fn origin(&self, lane: u16) -> u64 {
        self.told.get(&lane).copied().unwrap_or(0)
    }

    /// Returns the live frames below the origins.
    pub(super) fn living(&self) -> impl Iterator<Item = Shown> {
        self.appended
            .iter()
            .map(|&(frame, _)| frame)
            .filter(|&(lane, seq, _)| seq < self.origin(lane))
            .filter(|&(lane, seq, _)| !self.given_up.contains(&(lane, seq)))
    }

    /// Checks a WAL that was just opened against all expectations.
    pub(super) fn judge(&self, wal: &Wal) -> Result<(), String> {
        let reach = self.reach(wal)?;
        let origins = self.origins(wal)?;
        for &((lane, seq, len), _) in self.appended.iter().take(reach) {
            let is_above = seq >= origins.get(&lane).copied().unwrap_or(0);
            let is_needed = is_above || !self.given_up.contains(&(lane, seq));
            let read = wal.read(LaneId(lane), Seq(seq), &mut Vec::new());
            if is_needed || !matches!(read, Err(ReadError::NotFound)) {
                cases::reads(wal, lane, seq, len)?;
            }
        }
        for ((lane, seq, _), _) in self.appended.iter().skip(reach) {
            let read = wal.read(LaneId(*lane), Seq(*seq), &mut Vec::new());
            ensure!(read.is_err(), "{lane}/{seq} was lost but is still readable");
        }
        Ok(())
    }

    /// Checks a scan, and returns the number of frames in the WAL, including those below the
    /// origins.
    pub(super) fn reach(&self, wal: &Wal) -> Result<usize, String> {
        let origins = self.origins(wal)?;
        let above = |&(lane, seq, _): &Shown| seq >= origins.get(&lane).copied().unwrap_or(0);
        let found = cases::scanned(wal)?;
        let shown = || self.appended.iter().enumerate().filter(|(_, (frame, _))| above(frame));
        let (len, possible) = (found.len(), shown().count());
        ensure!(len <= possible, "too many frames: found {len}, expected at most {possible}");
        let wrong = shown().zip(&found).find(|((_, (appended, _)), found)| appended != *found);
        ensure!(wrong.is_none(), "the recovered frames differ from the appended ones: {wrong:?}");
        let lost = shown().nth(len);
        let reach = lost.map_or(self.appended.len(), |(at, _)| at);
        let confirmed = self.confirmed;
        ensure!(
            reach >= confirmed,
            "confirmed frames were lost: {confirmed} confirmed, {reach} found"
        );
        let last = len.checked_sub(1).and_then(|last| shown().nth(last));
        if let (Some((_, (_, last))), Some((_, (frame, append)))) = (last, lost) {
            ensure!(
                last != append,
                "append {append} was only partly recovered: {frame:?} is missing"
            );
        }
        Ok(reach)
    }

    fn origins(&self, wal: &Wal) -> Result<BTreeMap<u16, u64>, String> {
        let found: BTreeMap<u16, u64> =
            wal.origins().into_iter().map(|(lane, seq)| (lane.0, seq.0)).collect();
        for (lane, max) in &self.asked {
            let (least, found) = (self.origin(*lane), found.get(lane).copied().unwrap_or(0));
            let fits = (least..=*max).contains(&found);
            ensure!(fits, "the origin of lane {lane} is {found}, not in {least}..={max}");
        }
        let asked = found.keys().all(|lane| self.asked.contains_key(lane));
        ensure!(asked, "found an origin that was never set: {found:?}");
        Ok(found)
    }
}

fn raise(known: &mut BTreeMap<u16, u64>, origins: &[(u16, u64)]) {
    for &(lane, seq) in origins {
        let origin = known.entry(lane).or_default();
        *origin = seq.max(*origin);
    }
}

/// The events so far. Each is also a note in the record of the disk.
#[derive(Debug)]
pub(super) struct History {
    disk: SimDisk,
    told: Mutex<(Vec<Event>, Expected)>,
}

impl History {
    pub(super) fn new(disk: &SimDisk) -> Arc<History> {
        Arc::new(History { disk: disk.clone(), told: Mutex::default() })
    }

    pub(super) fn push(&self, event: Event) {
        let mut told = self.told.lock();
        let (events, expected) = &mut *told;
        expected.take(&event);
        events.push(event);
        self.disk.note(events.len() as u64);
    }

    /// What is expected after all that happened until now.
    pub(super) fn expected(&self) -> Expected {
        self.told.lock().1.clone()
    }

    /// What is expected at every note, from 0 on.
    pub(super) fn at_each_note(&self) -> Vec<Expected> {
        let mut all = vec![Expected::default()];
        for event in &self.told.lock().0 {
            let mut next = all.last().cloned().unwrap_or_default();
            next.take(event);
            all.push(next);
        }
        all
    }
}

/// A listener that records every commit in a history before forwarding it.
pub(super) struct Teller {
    pub(super) watch: Arc<Watch>,
    pub(super) history: Arc<History>,
}

impl Listener for Teller {
    fn written(&self, up_to: Ticket) {
        self.watch.written(up_to);
    }

    fn committed(&self, batches: &[Arc<Batch>], up_to: Ticket) {
        self.history.push(Event::Committed(up_to.0));
        Listener::committed(&*self.watch, batches, up_to);
    }

    fn room(&self) {
        self.watch.room();
    }

    fn poisoned(&self, cause: &Poison) {
        self.watch.poisoned(cause);
    }
}
