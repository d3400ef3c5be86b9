//! Removes steps from a failing plan, as long as it still fails.

use crate::plan::{Action, PlanStep};

/// Returns a part of `plan` that still fails. `fails` runs a plan and returns whether it failed, or
/// `None` once there is no more time for attempts.
pub(crate) fn minimise(
    mut plan: Vec<PlanStep>,
    mut fails: impl FnMut(&[PlanStep]) -> Option<bool>,
) -> Vec<PlanStep> {
    // Most problems need no fault, and runs without faults are the fastest.
    let mut messages = plan.clone();
    messages.retain(|step| matches!(step.action, Action::Send { .. }));
    if messages.len() < plan.len() && fails(&messages) == Some(true) {
        plan = messages;
    }
    let mut chunk = plan.len().div_ceil(2);
    while chunk > 0 {
        // Removes the last chunk first, because the steps after the failure are never needed.
        let mut end = plan.len();
        while end > 0 {
            let start = end.saturating_sub(chunk);
            let shorter = [&plan[..start], &plan[end..]].concat();
            match fails(&shorter) {
                Some(true) => plan = shorter,
                Some(false) => {}
                None => return plan,
            }
            end = start;
        }
        chunk = if chunk == 1 { 0 } else { chunk.div_ceil(2).min(plan.len().div_ceil(2)) };
    }
    plan
}

#[cfg(test)]
mod tests {
    use runtime::Nanos;

    use super::*;
    use crate::Fault;

    fn plan() -> Vec<PlanStep> {
        let action = Action::Inject(Fault::Snapshot);
        (1..=100)
            .map(|number| PlanStep { number, delay: Nanos(0), action: action.clone() })
            .collect()
    }

    #[test]
    fn only_the_steps_that_cause_the_failure_are_kept() {
        let has = |plan: &[PlanStep], number| plan.iter().any(|step| step.number == number);
        let minimal = minimise(plan(), |plan| Some(has(plan, 17) && has(plan, 80)));
        assert!(minimal.iter().map(|step| step.number).eq([17, 80]));
    }

    #[test]
    fn the_plan_is_unchanged_if_there_is_no_time_for_attempts() {
        assert_eq!(minimise(plan(), |_| None), plan());
    }
}
