//! Health of existing nodes: all commands see failures, `up` repairs them, and data is only lost if the node is named.

use muster_testkit::scenarios;

scenarios! {
    "health.scenarios.md":
    a_service_that_died_is_seen_by_all_commands_and_started_by_up,
    machines_that_hold_data_go_by_name_only,
    nodes_whose_turn_never_came_cause_no_warning_and_do_not_count_as_removed,
}
