//! A set of message priorities.

use crate::collections::bytes::{Bad, Input, put_u32};

/// In the stored form, the bit of priority 0 means that the words for 32 to 255 follow.
const HAS_MORE: u32 = 1;

/// A set of priorities above 0.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Priorities([u32; 8]);

impl Priorities {
    pub(crate) fn insert(&mut self, priority: u8) {
        if priority > 0 {
            self.0[usize::from(priority / 32)] |= 1 << (priority % 32);
        }
    }

    pub(crate) fn contains(&self, priority: u8) -> bool {
        self.0[usize::from(priority / 32)] >> (priority % 32) & 1 == 1
    }

    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    pub(crate) fn iter(self) -> impl Iterator<Item = u8> {
        let last = if self.is_empty() { 0 } else { u8::MAX };
        (1..=last).filter(move |priority| self.contains(*priority))
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        let [first, more @ ..] = self.0;
        if more == [0; 7] {
            return put_u32(out, first);
        }
        put_u32(out, first | HAS_MORE);
        for word in more {
            put_u32(out, word);
        }
    }

    pub(crate) fn decode(input: &mut Input<'_>) -> Result<Self, Bad> {
        let (first, mut words) = (input.u32()?, [0; 8]);
        words[0] = first & !HAS_MORE;
        if first & HAS_MORE != 0 {
            for word in &mut words[1..] {
                *word = input.u32()?;
            }
        }
        Ok(Self(words))
    }
}
