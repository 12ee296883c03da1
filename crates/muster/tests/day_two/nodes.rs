//! Commands for single nodes.

use muster_testkit::scenarios;

scenarios! {
    "nodes.scenarios.md":
    what_nodes_are_busy_with_is_shown_and_silence_is_reported,
    shells_are_offered_the_names_there_are,
    single_nodes_are_stopped_replaced_and_removed_and_no_others_are_touched,
}
