//! The memory of nodes: changes of the limit, and processes that exceed it.

use muster_testkit::scenarios;

scenarios! {
    "size.scenarios.md":
    another_size_is_given_to_the_machine_that_is_there,
    a_process_that_is_ended_for_lack_of_memory_is_reported,
}
