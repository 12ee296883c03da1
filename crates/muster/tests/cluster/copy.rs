//! `muster copy` between this machine and nodes.

use muster_testkit::scenarios;

scenarios! {
    "copy.scenarios.md":
    files_and_folders_reach_nodes_and_come_back,
}
