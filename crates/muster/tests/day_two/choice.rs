//! Commands reach the cluster that the user means.

use muster_testkit::scenarios;

scenarios! {
    "choice.scenarios.md":
    a_cluster_that_nobody_has_named_is_announced_and_keeps_its_protected_data,
}
