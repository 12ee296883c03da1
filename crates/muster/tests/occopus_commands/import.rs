//! `muster file import occopus`: written files, output and errors. Creates no nodes.

use muster_testkit::scenarios;

scenarios! {
    "import.scenarios.md":
    what_cannot_be_imported_is_reported_with_its_place_and_nothing_is_written,
    a_set_becomes_a_cluster_file_that_asks_for_the_same,
}
