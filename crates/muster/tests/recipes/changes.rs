//! The scenarios `edit`, `remove` and `upgrade` pass sound recipes, and name the faults of others.

use muster_testkit::scenarios;

scenarios! {
    "changes.scenarios.md":
    a_sound_recipe_passes_also_with_an_expected_refusal,
    each_scenario_names_what_is_wrong_on_the_nodes,
    a_recipe_of_the_user_passes_with_warnings_about_what_it_ignores,
    an_upgrade_that_costs_the_machine_and_its_data_fails,
    an_expected_refusal_needs_a_text,
    a_released_recipe_runs_the_scenarios_that_it_always_ran,
    a_scenario_without_its_input_is_refused,
}
