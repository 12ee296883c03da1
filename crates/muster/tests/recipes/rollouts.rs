//! What a rollout watches and holds back besides the edited nodes: services, dependent groups and removals.

use muster_testkit::scenarios;

scenarios! {
    "rollouts.scenarios.md":
    a_failing_service_stops_the_rollout_and_runs_again,
    a_machine_stays_until_the_rollout_has_succeeded_but_its_access_ends,
    an_edit_that_breaks_a_dependent_group_is_reverted,
    a_protected_node_asks_about_an_undo_and_reverts_the_rest_without_its_data,
    replaced_and_removed_access_outlasts_a_revert,
    stopped_and_partly_failing_nodes_do_not_keep_a_bad_edit,
    nodes_learn_of_new_peers_before_their_batch_and_after_a_revert,
    the_plan_asks_if_a_revert_would_give_access_back,
}
