//! The examples in the Occopus guide.

use muster_testkit::scenarios;

scenarios! {
    "examples.scenarios.md":
    the_examples_of_the_guide_build_scale_and_go,
}
