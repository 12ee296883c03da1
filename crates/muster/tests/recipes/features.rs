//! Named values and features of recipes, and what a node does when they leave.

use muster_testkit::scenarios;

scenarios! {
    "features.scenarios.md":
    a_unit_that_the_image_has_already_waits_for_its_configuration,
    one_condition_switches_all_parts_of_a_feature,
    a_named_value_cannot_pass_a_secret_to_a_check,
    a_feature_runs_its_script_when_it_leaves_and_kept_items_name_their_recipe,
    only_the_files_that_its_data_needs_outlast_a_recipe,
    a_volume_is_listed_on_its_node_after_its_exports_have_left,
}
