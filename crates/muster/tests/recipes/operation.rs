//! What recipes do when nodes come, change and go: published values, `once`, hooks, turns, and the check of the cluster.

use muster_testkit::scenarios;

scenarios! {
    "operation.scenarios.md":
    published_values_follow_the_machine_and_are_not_shown,
    nodes_take_turns_and_hooks_know_the_reason,
    mistakes_are_reported_before_anything_is_created,
}
