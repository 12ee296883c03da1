//! The way back to an earlier version: the checks of recipes, published ports, and healing.

use muster_testkit::scenarios;

scenarios! {
    "reverts.scenarios.md":
    a_rollback_asks_the_installed_check_and_can_overrule_it,
}
