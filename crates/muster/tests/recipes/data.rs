//! The data that recipes declare: foreign data, protection, and the node that founds replicated data.

use muster_testkit::scenarios;

scenarios! {
    "data.scenarios.md":
    foreign_and_unknown_data_stop_the_run_until_their_nodes_are_named,
    only_the_first_node_of_a_new_group_founds_replicated_data,
    the_test_of_a_recipe_fails_if_foreign_data_is_not_found,
}
