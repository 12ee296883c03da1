//! Drift, saved plans and the audit log.

use muster_testkit::scenarios;

scenarios! {
    "plans.scenarios.md":
    what_drifts_is_reported_and_repaired_and_a_kept_plan_holds_only_while_nothing_moves,
    the_plan_refuses_what_the_image_cannot_do,
}
