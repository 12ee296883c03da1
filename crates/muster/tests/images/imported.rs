//! Imported images: archives of layers, and invalid archives.

use muster_testkit::scenarios;

scenarios! {
    "imported.scenarios.md":
    an_archive_of_layers_is_taken_in_and_becomes_nodes,
}
