//! Command lines that create nothing: their output and exit codes.

use muster_testkit::scenarios;

scenarios! {
    "table.scenarios.md":
    mistakes_are_reported_as_occopus_tells_them_and_none_looks_like_success,
    a_dry_run_makes_nothing,
}
