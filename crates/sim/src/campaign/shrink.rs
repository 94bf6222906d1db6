//! Removes as much as possible from a plan that breaks a rule.
//!
//! Any removal changes the timing, so a race can vanish. A smaller plan therefore gets a few seeds
//! for its timing, and is kept if one of them breaks the same rule.

use anyhow::Result;
use indicatif::ProgressBar;

use super::child;
use crate::host::Jitter;
use crate::plan::Plan;
use crate::programs::List;
use crate::rules::Rule;

const SEEDS_PER_CANDIDATE: u64 = 3;

/// Returns the list with this index, if the plan has so many.
fn list(plan: &mut Plan, index: usize) -> Option<&mut dyn List> {
    match index {
        0 => Some(&mut plan.programs),
        1 => Some(&mut plan.faults),
        _ => plan.programs.iter_mut().flat_map(|it| it.lists()).nth(index - 2),
    }
}

struct Shrinker<'a> {
    best: Plan,
    rule: Rule,
    bug: Option<&'a str>,
    progress: ProgressBar,
}

impl Shrinker<'_> {
    fn has_runs_left(&self) -> bool {
        self.progress.length().is_some_and(|it| self.progress.position() < it)
    }

    /// Keeps a candidate if it still fails.
    fn offer(&mut self, mut candidate: Plan) -> Result<bool> {
        for _ in 0..SEEDS_PER_CANDIDATE {
            if !self.has_runs_left() {
                break;
            }
            self.progress.inc(1);
            let violation = child::run(&candidate, self.bug, false)?.outcome.violation;
            if violation.is_some_and(|(rule, _)| rule == self.rule) {
                self.best = candidate;
                return Ok(true);
            }
            candidate.seed = candidate.seed.wrapping_add(1);
        }
        Ok(false)
    }

    /// Removes one of `parts` equal parts at a time from each list, starting at its end.
    fn remove_parts(&mut self, parts: usize) -> Result<()> {
        let mut index = 0;
        while let Some(length) = list(&mut self.best, index).map(|it| it.len()) {
            let size = if index == 0 { 1 } else { length.div_ceil(parts).max(1) };
            for start in (0..length).step_by(size).rev() {
                let mut candidate = self.best.clone();
                if let Some(list) = list(&mut candidate, index) {
                    list.remove(start..(start + size).min(list.len()));
                }
                self.offer(candidate)?;
            }
            index += 1;
        }
        Ok(())
    }
}

/// Returns the smallest failing plan that it finds within a number of runs.
pub(crate) fn shrink(plan: Plan, rule: Rule, bug: Option<&str>, runs_max: u64) -> Result<Plan> {
    let progress = super::progress_bar(runs_max, "Shrinking");
    let mut shrinker = Shrinker { best: plan, rule, bug, progress };
    for parts in [1, 2, 4, 8, 16, 64, usize::MAX] {
        shrinker.remove_parts(parts)?;
        if parts == 2 {
            let mut calm = shrinker.best.clone();
            calm.timing.jitter = Jitter::default();
            shrinker.offer(calm)?;
        }
    }
    shrinker.progress.finish_and_clear();
    Ok(shrinker.best)
}
