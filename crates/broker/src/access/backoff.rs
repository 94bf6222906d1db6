//! Throttles password guessing with a delay that grows after each guess.
//!
//! A guess is a wrong password that has not been tried before for this user from this source. A
//! repeated one is rejected without being hashed or counted, so a job that keeps using an old
//! password locks nobody out. Guesses are counted in two ways:
//!
//! 1. Per user and source. After a few guesses, only this user is locked out at this source.
//! 2. Per source, over all users who have never logged in from it. After many guesses, those users
//!    are locked out there. This slows down trying many names without affecting working clients.
//!
//! Attempts during a lockout do not extend it. The number of tracked users and sources is limited,
//! and the least recently active entries are evicted first.

use super::source::Source;
use courant_engine::Refusal;
use std::collections::HashMap;
use std::collections::hash_map::RandomState;
use std::hash::{BuildHasher, Hash};

/// The most entries that are tracked.
const REMEMBERED_MAX: usize = 16_384;
/// The guesses for one user at one source before a lockout.
const FREE_OF_USER: u32 = 5;
/// The guesses at one source for all users who never logged in there, before a lockout.
const FREE_OF_STRANGERS: u32 = 50;
/// The duration of the first lockout. Each further guess doubles it.
const WAIT_MS: u64 = 1_000;
/// The longest lockout.
const WAIT_MS_MAX: u64 = 60_000;
/// The time without a guess after which the count is reset.
const FORGET_MS: u64 = 900_000;
/// The most wrong passwords that are remembered per user and source.
const REFUSED_MAX: usize = 16;

/// The state of one user at a source, or of all users who never logged in there.
#[derive(Debug, Default)]
struct Entry {
    guesses: u32,
    last_ms: u64,
    waits_until_ms: u64,
    /// Hashes of the last wrong passwords, the newest last.
    refused: Vec<u64>,
    has_logged_in: bool,
}

impl Entry {
    fn guessed(&mut self, free: u32, now_ms: u64) {
        if now_ms.saturating_sub(self.last_ms) > FORGET_MS {
            self.guesses = 0;
        }
        self.guesses = self.guesses.saturating_add(1);
        self.last_ms = now_ms;
        if self.guesses >= free {
            let doublings = (self.guesses - free).min(32);
            self.waits_until_ms = now_ms.saturating_add((WAIT_MS << doublings).min(WAIT_MS_MAX));
        }
    }
}

/// Tracks guesses and lockouts. The hashes use per-process keys and are useless elsewhere.
#[derive(Debug, Default)]
pub(super) struct Backoff {
    entries: HashMap<u64, Entry>,
    keys: RandomState,
}

impl Backoff {
    /// Returns an error if the password must be rejected without being verified.
    pub(super) fn refusal(
        &self,
        source: Source,
        (user, password): (impl Hash, &str),
        now_ms: u64,
    ) -> Option<Refusal> {
        let own = self.entries.get(&self.key(source, Some(user)));
        if own.is_some_and(|entry| entry.refused.contains(&self.keys.hash_one(password))) {
            return Some(Refusal::BadCredentials);
        }
        let strangers = match own {
            Some(Entry { has_logged_in: true, .. }) => None,
            _ => self.entries.get(&self.key(source, None::<()>)),
        };
        let has_to_wait = own.into_iter().chain(strangers).any(|it| it.waits_until_ms > now_ms);
        has_to_wait.then_some(Refusal::LockedOut)
    }

    /// Records a wrong password.
    pub(super) fn failed(
        &mut self,
        source: Source,
        (user, password): (impl Hash, &str),
        now_ms: u64,
    ) {
        let password = self.keys.hash_one(password);
        let own = self.entry(self.key(source, Some(user)));
        if own.refused.contains(&password) {
            // Two logins tried this password concurrently.
            return;
        }
        if own.refused.len() >= REFUSED_MAX {
            own.refused.remove(0);
        }
        own.refused.push(password);
        own.guessed(FREE_OF_USER, now_ms);
        if !own.has_logged_in {
            self.entry(self.key(source, None::<()>)).guessed(FREE_OF_STRANGERS, now_ms);
        }
    }

    /// Records a successful login, which clears the guesses for this user at this source.
    pub(super) fn succeeded(&mut self, source: Source, user: impl Hash, now_ms: u64) {
        let own = self.entry(self.key(source, Some(user)));
        (own.guesses, own.waits_until_ms) = (0, 0);
        (own.last_ms, own.has_logged_in) = (now_ms, true);
    }

    /// Returns the key for a user at a source. `None` stands for all who never logged in there.
    fn key(&self, source: Source, user: Option<impl Hash>) -> u64 {
        self.keys.hash_one((source, user))
    }

    fn entry(&mut self, key: u64) -> &mut Entry {
        if self.entries.len() >= REMEMBERED_MAX && !self.entries.contains_key(&key) {
            // Evicting many at once keeps the cost per login constant.
            let mut ages: Vec<_> =
                self.entries.iter().map(|(key, it)| (it.last_ms, *key)).collect();
            let (_, &mut oldest_kept, _) = ages.select_nth_unstable(REMEMBERED_MAX / 8);
            self.entries.retain(|key, it| (it.last_ms, *key) >= oldest_kept);
        }
        self.entries.entry(key).or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::{IpAddr, Ipv4Addr};

    fn source(nth: u32) -> Source {
        IpAddr::V4(Ipv4Addr::from_bits(nth)).into()
    }

    #[test]
    fn a_user_waits_longer_at_one_source_with_every_guess() {
        let (mut backoff, here, mut now) = (Backoff::default(), source(1), 1_000_000);
        let mut guesses = (0..).map(|nth| format!("guess {nth}"));
        let mut guess = |backoff: &mut Backoff, now| {
            backoff.failed(here, ("alice", &guesses.next().unwrap()), now);
        };
        let refusal = |backoff: &Backoff, source, user: &str, now| {
            backoff.refusal(source, (user, "right"), now)
        };
        for _ in 0..FREE_OF_USER {
            assert_eq!(refusal(&backoff, here, "alice", now), None);
            guess(&mut backoff, now);
        }
        for wait_ms in [1_000, 2_000, 4_000, 8_000] {
            let locked = Some(Refusal::LockedOut);
            assert_eq!(refusal(&backoff, here, "alice", now + wait_ms - 1), locked);
            assert_eq!(refusal(&backoff, here, "alice", now + wait_ms), None);
            assert_eq!(refusal(&backoff, here, "bob", now), None, "another user");
            assert_eq!(refusal(&backoff, source(2), "alice", now), None, "another source");
            now += wait_ms;
            guess(&mut backoff, now);
        }
        for _ in 0..30 {
            guess(&mut backoff, now);
        }
        assert!(refusal(&backoff, here, "alice", now + WAIT_MS_MAX - 1).is_some());
        assert_eq!(refusal(&backoff, here, "alice", now + WAIT_MS_MAX), None);
        now += FORGET_MS + 1;
        guess(&mut backoff, now);
        assert_eq!(refusal(&backoff, here, "alice", now), None, "it is long ago");
        for _ in 0..FREE_OF_USER {
            guess(&mut backoff, now);
        }
        backoff.succeeded(here, "alice", now);
        assert_eq!(refusal(&backoff, here, "alice", now), None);
    }

    #[test]
    fn the_same_wrong_passwords_count_once() {
        let (mut backoff, here) = (Backoff::default(), source(1));
        for _ in 0..1_000 {
            for old in ["old", "older", "oldest"] {
                backoff.failed(here, ("alice", old), 0);
                let refusal = backoff.refusal(here, ("alice", old), 0);
                assert_eq!(refusal, Some(Refusal::BadCredentials));
            }
        }
        assert_eq!(backoff.refusal(here, ("alice", "new"), 0), None);
        assert_eq!(backoff.refusal(here, ("bob", "old"), 0), None);
    }

    #[test]
    fn whoever_tries_many_names_holds_up_strangers_only() {
        let (mut backoff, here) = (Backoff::default(), source(1));
        backoff.succeeded(here, "alice", 0);
        for nth in 0..FREE_OF_STRANGERS {
            assert_eq!(backoff.refusal(here, ("bob", "right"), 0), None);
            backoff.failed(here, (&format!("user {nth}"), "guess"), 0);
        }
        assert_eq!(backoff.refusal(here, ("bob", "right"), 0), Some(Refusal::LockedOut));
        assert_eq!(backoff.refusal(here, ("bob", "right"), WAIT_MS), None);
        assert_eq!(backoff.refusal(here, ("alice", "right"), 0), None, "it logged in before");
        assert_eq!(backoff.refusal(source(2), ("bob", "right"), 0), None);
    }

    #[test]
    fn what_is_remembered_is_bounded() {
        let mut backoff = Backoff::default();
        // Each source adds two entries.
        for nth in 0..u32::try_from(REMEMBERED_MAX / 2).unwrap() + 10 {
            backoff.failed(source(nth), ("alice", "guess"), u64::from(nth));
        }
        assert_eq!(backoff.entries.len(), REMEMBERED_MAX - REMEMBERED_MAX / 8 + 20);
        for nth in 0..2 * REFUSED_MAX {
            backoff.failed(source(0), ("alice", &nth.to_string()), 0);
        }
        assert!(backoff.entries.values().all(|entry| entry.refused.len() <= REFUSED_MAX));
    }
}
