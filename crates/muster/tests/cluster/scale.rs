//! `muster scale` changes the number of nodes in a group.

use muster_testkit::scenarios;

scenarios! {
    "scale.scenarios.md":
    groups_grow_and_shrink_and_up_keeps_the_number,
}
