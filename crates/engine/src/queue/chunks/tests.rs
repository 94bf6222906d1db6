//! The list of chunks against simple models.

use super::*;
use crate::conditions::NEVER;
use crate::queue::chunk::states::StateSet;
use proptest::prelude::*;
use std::collections::BTreeMap;

fn entry(next: Next) -> Entry {
    let Next::Entry(entry) = next else { panic!("{next:?} is no entry") };
    entry
}

proptest! {
    /// Many at a time are the same as one by one.
    #[test]
    fn runs_agree_with_steps(
        gaps in prop::collection::vec(
            prop_oneof![3000 => 1u64..4, 1 => Just(1u64 << 31)], 1..9000,
        ),
        dead in prop::collection::vec((0usize..9000, 1usize..3000), 0..4),
        ranges in prop::collection::vec((0usize..9000, 0u64..6000), 1..4),
        max in prop_oneof![1usize..100, Just(usize::MAX)],
    ) {
        let (mut runs, mut steps) = (Chunks::default(), Chunks::default());
        let mut seq = 0;
        let mut seqs = Vec::new();
        let mut positions = Vec::new();
        for gap in gaps {
            seq += gap;
            seqs.push(seq);
            positions.push(runs.push(seq, 7, None));
            steps.push(seq, 7, None);
        }
        for (first, count) in dead {
            for position in positions.iter().skip(first).take(count) {
                prop_assert_eq!(runs.kill(*position), steps.kill(*position));
            }
        }
        for (first, span) in ranges {
            let first = seqs[first % seqs.len()];
            let last = first + span;
            let mut gone = 0;
            while let Next::Entry(entry) = steps.at_or_after(first) && entry.seq <= last {
                steps.kill(entry.position);
                gone += 1;
            }
            let mut queue = 0;
            while let Next::Entry(entry) = runs.at_or_after(first) && entry.seq <= last {
                match runs.kill_up_to(entry.position, last) {
                    Some((killed, _)) => queue += killed,
                    None => queue += u64::from(runs.kill(entry.position).is_some()),
                }
            }
            prop_assert_eq!((queue, runs.alive(), runs.bytes()),
                            (gone, steps.alive(), steps.bytes()));
            prop_assert!(runs.iter().eq(steps.iter()));
        }
        let mut from = Position::default();
        let mut seen = Vec::new();
        while let Next::Entry(entry) = runs.next(from) {
            from = entry.position;
            let mut left = max;
            let is_last = runs.take_run(&mut from, |entry| {
                seen.push(entry);
                left -= 1;
                left > 0
            });
            let number = split(entry.position).0;
            let place = runs.places.back().filter(|last| last.number == number);
            let is_known =
                place.is_some_and(|it| it.chunk.columns().rows.len() == it.chunk.len as usize);
            let is_end = matches!(runs.next(from), Next::None);
            prop_assert_eq!(is_last, is_known && is_end && left > 0);
            if seen.last().is_none_or(|last| *last < entry) {
                seen.push(entry);
                from = Position(entry.position.0 + 1);
            }
        }
        prop_assert!(steps.iter().eq(seen));
    }

    #[test]
    fn chunks_agree_with_a_map(steps in prop::collection::vec(
        (prop_oneof![1u64..4, 1000u64..2000, Just(1u64 << 32)], 0usize..3, any::<u32>()),
        1..6000,
    ), keep in prop_oneof![Just(1usize), Just(50), Just(1000)], mortal in 0u32..8) {
        let mut chunks = Chunks::default();
        let mut model: BTreeMap<u64, (u32, Position, Conditions)> = BTreeMap::new();
        let mut seq = 1;
        let mut last = None;
        for (gap, kills, pick) in steps {
            seq += gap;
            let deadline = if pick % 7 < mortal { u64::from(pick) } else { NEVER };
            let has = Conditions {
                deadline_ms: deadline,
                priority: if pick % 11 < mortal { 5 } else { 0 },
                key: u64::from(pick % 13 < mortal),
                ..Conditions::default()
            };
            let position = chunks.push(seq, pick % 100, Some(&has));
            prop_assert_eq!(chunks.conditions(position), has);
            let new = entry(chunks.at_or_after(seq));
            prop_assert_eq!(new.position, position);
            prop_assert_eq!((new.seq, new.size), (seq, pick % 100));
            prop_assert!(Some(new.position) > last);
            last = Some(position);
            model.insert(seq, (pick % 100, new.position, has));
            for _ in 0..kills {
                // Some are out of reach, so that chunks become sparse and the list has gaps.
                let reach = model.len().saturating_sub(model.len() / keep);
                if reach == 0 { break }
                let nth = pick as usize % reach;
                let chosen = model.iter().nth(nth).expect("in range");
                let (&victim, &(size, position, _)) = chosen;
                prop_assert_eq!(entry(chunks.at_or_after(victim)).position, position);
                prop_assert_eq!(chunks.kill(position), Some(size));
                prop_assert_eq!(chunks.kill(position), None);
                let after = model.range(victim + 1..).next().map(|(seq, _)| *seq);
                let next = match chunks.next(position) {
                    Next::Entry(entry) => Some(entry.seq),
                    _ => None,
                };
                prop_assert_eq!(next, after);
                model.remove(&victim);
            }
        }
        prop_assert_eq!(chunks.alive(), model.len() as u64);
        let bytes: u64 = model.values().map(|(size, _, _)| u64::from(*size)).sum();
        prop_assert_eq!(chunks.bytes(), bytes);
        let seqs: Vec<u64> = chunks.iter().map(|entry| entry.seq).collect();
        prop_assert_eq!(seqs, model.keys().copied().collect::<Vec<_>>());
        for (position, has) in model.values().map(|(_, p, has)| (*p, *has)) {
            prop_assert_eq!(chunks.conditions(position), has);
            let outline = chunks.place(split(position).0).expect("there").chunk.outline;
            prop_assert!(outline.earliest <= has.deadline_ms);
        }
        for priority in [0, 5, 7] {
            let next = |chunk: &Chunk, index| {
                chunk.next_with(priority, &StateSet::FREE, index..CHUNK_ENTRIES)
            };
            let mut found = Vec::new();
            let mut from = Position::default();
            while let Next::Entry(entry) = chunks.search(from, next) {
                found.push(entry.seq);
                from = Position(entry.position.0 + 1);
            }
            let with = model.iter().filter(|(_, (.., has))| has.priority == priority);
            prop_assert_eq!(found, with.map(|(seq, _)| *seq).collect::<Vec<_>>());
        }
        prop_assert!(chunks.places.len() <= model.len() + 1, "a dead chunk stayed");
    }
}
