//! Validators, checks of recipes, irreversible steps, and nodes that change together.

use muster_testkit::scenarios;

scenarios! {
    "checks.scenarios.md":
    a_validator_sees_all_new_files_at_their_paths,
    a_validator_sees_a_copied_tree_before_any_reload,
    a_check_refuses_or_asks_before_the_first_change,
    a_check_without_a_result_needs_consent_for_protected_data,
    a_risk_that_grows_after_the_plan_leaves_the_node_ready,
    a_mark_or_a_check_stops_a_revert,
    files_reach_all_nodes_before_any_reload_and_all_revert,
    a_survey_decides_for_all_nodes_and_remembers_those_that_are_off,
    a_removed_account_expires_although_the_edit_is_refused_or_reverted,
    several_clients_of_nfs_fall_back_to_sftp_only_after_a_question,
}
