//! A machine with data stays protected whatever the file says later, until `keep: false` ends that.

use muster_testkit::scenarios;

scenarios! {
    "protection.scenarios.md":
    no_command_deletes_the_data_of_a_removed_recipe_unless_its_node_is_named,
    an_adopted_machine_is_protected_before_its_first_up,
    an_adopted_machine_is_protected_unless_its_agent_denies_it,
    the_undo_of_a_kept_command_needs_the_name_of_a_protected_node,
    up_after_a_lost_state_takes_the_protection_from_the_agent,
    a_rollback_does_not_take_an_adopted_machine_for_a_new_one,
    keep_false_ends_the_protection_in_a_plan_of_its_own,
    a_recipe_returns_to_its_unique_data,
    a_recipe_does_not_return_to_copies_that_may_differ,
    a_recipe_returns_to_disposable_data_unless_another_has_stored_data_since,
    a_recipe_returns_to_unprotected_data_unless_another_has_stored_data_since,
    a_recipe_with_data_passes_the_scenario_remove,
    no_failure_policy_deletes_a_protected_machine_that_was_never_ready,
    neither_an_undo_nor_a_lost_state_ends_the_data_of_a_removed_recipe,
    warnings_about_the_file_are_printed_with_json_too,
}
