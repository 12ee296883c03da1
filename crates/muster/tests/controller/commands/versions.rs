//! The history of a cluster, rollbacks, and checkouts that lack a colleague's version.

use muster_testkit::scenarios;

scenarios! {
    "versions.scenarios.md":
    an_older_checkout_undoes_a_version_only_knowingly,
    a_cluster_keeps_to_the_former_version_after_a_bad_edit,
    access_that_a_reverted_version_has_ended_does_not_return_unnoticed,
    a_bad_value_of_a_secret_is_taken_back_with_its_version,
    neither_a_reverted_version_nor_a_rollback_makes_a_cluster_expire,
    a_rollback_undoes_what_later_versions_have_added,
    a_return_to_the_time_before_an_irreversible_step_needs_consent,
    scale_does_not_apply_an_older_branch_of_the_same_checkout,
    a_rollback_needs_no_checkout_keeps_secrets_and_counts_and_asks_about_access,
}
