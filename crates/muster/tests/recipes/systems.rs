//! The operating systems that recipes support, and their values for each.

use muster_testkit::scenarios;

scenarios! {
    "systems.scenarios.md":
    an_untested_system_gets_its_values_and_a_warning,
    a_refused_system_gets_no_machine,
    a_value_that_the_first_system_lacks_is_a_mistake,
}
