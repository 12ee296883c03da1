//! Links to the program, and the program that each of them starts.

use muster_testkit::scenarios;

scenarios! {
    "links.scenarios.md":
    what_is_not_ours_stays_and_then_no_link_is_made,
    links_are_made_once_and_start_the_program_of_their_name,
}
