//! Reserves memory for large requests and responses before they are copied.
//!
//! A reservation is granted if the free memory covers what its user holds, what requests of the
//! same size hold, and three times its own size. One user therefore gets about half of a pool, as
//! do the copies of one message, and smaller requests pass where large ones wait.
//!
//! In addition, each user's oldest request may *overdraw*: it is granted, and grows without
//! waiting. So no size starves, and reservations that grow cannot deadlock. The design is in
//! `docs/decisions/memory.md`.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::sync::oneshot;

/// Anything up to this size needs no reservation.
pub const SMALL_BYTES_MAX: usize = 128 << 10;
/// Requests up to this size may take a user to four fifths of a pool, so they pass larger ones.
const MEDIUM_BYTES_MAX: usize = 1 << 20;
/// The smallest pool, which holds two of the largest messages.
const POOL_BYTES_MIN: usize = 32 << 20;
/// The largest pool for requests, whose buffers are allocated for the size that a client announces.
const INPUT_BYTES_MAX: u64 = 768 << 20;

/// Each purpose has its own pool, because the memory of one is freed only through another.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Purpose {
    /// Requests that are being received or processed.
    Input,
    /// Data that is encoded for a client.
    Output,
    /// Deliveries on their way to another shard.
    Link,
    /// Live messages that waiting subscribers share.
    Live,
    /// The windows and small requests of HTTP clients that wait.
    Backlog,
}

/// The pools of a broker, by [`Purpose`].
#[derive(Debug, Default)]
pub(crate) struct Pools([Arc<Mutex<Pool>>; 5], RandomState);

impl Pools {
    /// Divides the memory limit among the pools.
    pub(crate) fn set_limit(&self, bytes: u64) {
        let sizes = [INPUT_BYTES_MAX.min(bytes / 4), bytes / 4, bytes / 8, bytes / 8, bytes / 8];
        for (pool, bytes) in self.0.iter().zip(sizes) {
            let mut pool = lock(pool);
            let bytes = usize::try_from(bytes).unwrap_or(usize::MAX);
            pool.bytes_max = bytes.max(POOL_BYTES_MIN);
            wake(pool);
        }
    }

    pub(crate) fn of(self: &Arc<Self>, namespace: &str, user: &str) -> UserMemory {
        UserMemory(Some((Arc::clone(self), self.1.hash_one((namespace, user)))))
    }
}

/// One user's access to the pools. The default has no limit.
#[derive(Debug, Clone, Default)]
pub struct UserMemory(Option<(Arc<Pools>, u64)>);

impl UserMemory {
    /// Returns an empty reservation for a request.
    pub fn input(&self) -> Reservation {
        self.reservation(Purpose::Input)
    }

    /// Returns an empty reservation for a response.
    pub fn output(&self) -> Reservation {
        self.reservation(Purpose::Output)
    }

    /// Reserves memory that a client can fill without being read, so waiting for it cannot help.
    /// One user gets up to four fifths of the pool, and smaller reservations get a little more.
    pub fn backlog(&self, bytes: usize) -> Option<Reservation> {
        let mut reservation = self.reservation(Purpose::Backlog);
        if let Some(mut pool) = reservation.pool.as_deref().map(lock) {
            let own = pool.held_by.get(&Group::User(reservation.entry.user)).unwrap_or(&0);
            if pool.held + own / 4 + 4 * bytes > pool.bytes_max {
                return None;
            }
            pool.resize(&mut reservation.entry, bytes);
        }
        Some(reservation)
    }

    /// Returns true if requests wait for memory while this user has more than its share.
    pub(crate) fn delays_requests(&self) -> bool {
        let Some((pools, user)) = &self.0 else { return false };
        let pool = lock(&pools.0[Purpose::Input as usize]);
        pool.overdrawn.contains(user) && pool.waiters.iter().any(|it| !it.granted.is_closed())
    }

    pub(crate) fn reservation(&self, purpose: Purpose) -> Reservation {
        let Some((pools, user)) = &self.0 else { return Reservation::default() };
        let entry = Entry { user: *user, ..Entry::default() };
        Reservation { pool: Some(Arc::clone(&pools.0[purpose as usize])), entry }
    }
}

/// The reservations whose sum a pool tracks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Group {
    User(u64),
    /// Those that started with this size.
    Size(usize),
    /// The memory that a user holds without having waited for it.
    Unreserved(u64),
}

#[derive(Debug, Default)]
struct Entry {
    user: u64,
    group: Option<Group>,
    bytes: usize,
    is_overdraft: bool,
}

#[derive(Debug)]
struct Waiter {
    reservation: Reservation,
    bytes: usize,
    granted: oneshot::Sender<Reservation>,
}

#[derive(Debug, Default)]
struct Pool {
    bytes_max: usize,
    held: usize,
    held_by: HashMap<Group, usize>,
    /// The users that have an overdraft.
    overdrawn: Vec<u64>,
    /// The oldest comes first.
    waiters: Vec<Waiter>,
}

impl Pool {
    fn grant(&mut self, entry: &mut Entry, bytes: usize) -> bool {
        let bytes = bytes.min(self.bytes_max / 2).max(entry.bytes);
        let (user, group) = (entry.user, *entry.group.get_or_insert(Group::Size(bytes)));
        let held_by = |group| self.held_by.get(&group).copied().unwrap_or(0);
        // Encoded replies have no size group, so up to eight of them count as copies.
        let copies = held_by(group) + held_by(Group::Unreserved(user)).min(8 * bytes);
        let own = held_by(Group::User(user)) / if bytes <= MEDIUM_BYTES_MAX { 4 } else { 1 };
        let needed = self.held + own + copies + 3 * bytes;
        if needed > self.bytes_max && !entry.is_overdraft {
            entry.is_overdraft = self.held <= self.bytes_max
                && self.overdrawn.len() < 2 + self.bytes_max / (2 * POOL_BYTES_MIN)
                && !self.overdrawn.contains(&user)
                && held_by(Group::Unreserved(user)) <= self.bytes_max / 4;
            if !entry.is_overdraft {
                return false;
            }
            self.overdrawn.push(user);
        }
        self.resize(entry, bytes);
        true
    }

    fn resize(&mut self, entry: &mut Entry, bytes: usize) {
        let user = entry.user;
        for group in [Group::User(user), *entry.group.get_or_insert(Group::Unreserved(user))] {
            let held = self.held_by.remove(&group).unwrap_or(0) + bytes - entry.bytes;
            if held > 0 {
                self.held_by.insert(group, held);
            }
        }
        self.held = self.held + bytes - std::mem::replace(&mut entry.bytes, bytes);
        if bytes == 0 && std::mem::take(&mut entry.is_overdraft) {
            self.overdrawn.retain(|it| *it != user);
        }
    }
}

fn lock(pool: &Mutex<Pool>) -> MutexGuard<'_, Pool> {
    pool.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Grants the requests that fit, and removes the canceled ones.
fn wake(mut pool: MutexGuard<'_, Pool>) {
    let mut waiters = std::mem::take(&mut pool.waiters);
    let is_done =
        |it: &mut Waiter| it.granted.is_closed() || pool.grant(&mut it.reservation.entry, it.bytes);
    let done: Vec<_> = waiters.extract_if(.., is_done).collect();
    pool.waiters = waiters;
    // A reservation that nobody receives locks the pool when it is dropped.
    drop(pool);
    for waiter in done {
        let _ = waiter.granted.send(waiter.reservation);
    }
}

/// Memory that counts toward a pool until this value is dropped.
///
/// Never wait for one reservation while holding another from the same pool. Grow the first instead.
#[derive(Debug, Default)]
pub struct Reservation {
    pool: Option<Arc<Mutex<Pool>>>,
    entry: Entry,
}

impl Reservation {
    /// Returns the reserved bytes.
    pub fn bytes(&self) -> usize {
        self.entry.bytes
    }

    /// Grows to `bytes`, or returns false if that would have to wait.
    pub fn try_grow(&mut self, bytes: usize) -> bool {
        bytes <= self.entry.bytes.max(SMALL_BYTES_MAX)
            || self.pool.as_ref().is_none_or(|pool| lock(pool).grant(&mut self.entry, bytes))
    }

    /// Waits until the reservation has grown to `bytes`.
    #[must_use]
    pub async fn grown(mut self, bytes: usize) -> Self {
        let must_wait = !self.try_grow(bytes);
        let Some(pool) = self.pool.clone().filter(|_| must_wait) else { return self };
        let (granted, receiver) = oneshot::channel();
        lock(&pool).waiters.push(Waiter { reservation: self, bytes, granted });
        wake(lock(&pool));
        receiver.await.unwrap_or_default()
    }

    /// Sets the size without waiting, for memory that is already allocated or freed.
    pub fn set(&mut self, bytes: usize) {
        let Some(pool) = self.pool.as_ref().filter(|_| bytes != self.entry.bytes) else { return };
        let (mut pool, shrinks) = (lock(pool), bytes < self.entry.bytes);
        pool.resize(&mut self.entry, bytes);
        if shrinks {
            wake(pool);
        }
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.set(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::task::{Context, Waker};

    const MIB: usize = 1 << 20;

    fn pools() -> Arc<Pools> {
        let pools = Arc::new(Pools::default());
        pools.set_limit(600 << 20);
        pools
    }

    fn fill(user: &UserMemory, bytes: usize) -> Vec<Reservation> {
        let next = |mut it: Reservation| it.try_grow(bytes).then_some(it);
        std::iter::from_fn(|| next(user.input())).collect()
    }

    #[test]
    fn neither_a_message_nor_a_user_takes_the_whole_pool() {
        let pools = pools();
        let greedy = pools.of("/", "greedy");
        let mut held = fill(&greedy, 8 * MIB);
        assert!(greedy.input().try_grow(8 * MIB + 1), "another message waits");
        held.extend((1..100).flat_map(|more| fill(&greedy, MIB + more)));
        assert!(held.iter().map(Reservation::bytes).sum::<usize>() <= (75 + 8) * MIB);
        assert!(fill(&pools.of("/", "other"), 16 * MIB).len() > 1);
        assert!(greedy.output().try_grow(16 * MIB));
    }

    #[tokio::test]
    async fn growing_reservations_all_finish_and_canceled_ones_leave_nothing() {
        let (pools, mut tasks) = (pools(), tokio::task::JoinSet::new());
        let user = pools.of("/", "0");
        let held = fill(&user, 8 * MIB);
        let mut canceled = Box::pin(user.input().grown(8 * MIB));
        assert!(canceled.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
        assert!(user.delays_requests() && !pools.of("/", "1").delays_requests());
        drop((canceled, held));
        for number in 0..80 {
            let mut reservation = pools.of("/", &(number % 7).to_string()).input();
            tasks.spawn(async move {
                for size in 1..=32 {
                    reservation = reservation.grown(size * MIB).await;
                    tokio::task::yield_now().await;
                }
            });
        }
        tokio::time::timeout(std::time::Duration::from_secs(30), tasks.join_all()).await.unwrap();
        let pool = lock(&pools.0[0]);
        assert_eq!(pool.held + pool.held_by.len() + pool.overdrawn.len() + pool.waiters.len(), 0);
    }
}
