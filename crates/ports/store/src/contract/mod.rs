//! The contract suite: tests that every store must pass. `store_contract!` generates one test for each case.
#![expect(clippy::unwrap_used, reason = "these are tests, which fail by panicking")]

pub mod documents;
pub mod events;
pub mod fixture;
pub mod leases;
pub mod records;

/// Generates the tests of a whole store. The argument creates a `Backend`.
#[macro_export]
macro_rules! store_contract {
    ($backend:expr) => {
        $crate::documents_contract!({
            let backend = $backend;
            move || $crate::contract::fixture::Backend::open(&backend).documents()
        });
        $crate::store_contract!($backend;
            records::what_was_written_is_there_after_a_restart,
            records::an_old_revision_is_a_conflict_and_changes_nothing,
            records::of_many_writers_of_one_revision_one_wins,
            records::an_intent_is_open_until_its_result_is_recorded_with_it,
            records::beginning_twice_is_one_intent_and_another_under_its_id_is_refused,
            records::a_removed_cluster_leaves_events_and_the_others,
            leases::a_held_lease_is_refused_and_says_who_holds_it,
            leases::every_write_is_fenced,
            leases::a_released_lease_writes_no_more,
            leases::the_generation_only_grows_even_when_the_cluster_goes,
            leases::a_lease_can_be_raised_above_what_others_have_given_out,
            events::the_last_events_come_oldest_first,
        );
    };
    ($backend:expr; $($module:ident::$case:ident,)*) => {$(
        #[tokio::test]
        async fn $case() {
            $crate::contract::$module::$case(&$backend).await;
        }
    )*};
}

/// Generates the tests of documents. The argument creates an empty store, and returns a function that opens it.
#[macro_export]
macro_rules! documents_contract {
    ($open:expr) => {
        $crate::documents_contract!($open;
            documents_keep_their_bytes,
            a_prefix_selects_only_its_own_documents,
            a_conflict_undoes_the_whole_commit,
            concurrent_updates_are_not_lost,
            a_damaged_document_is_named_but_not_quoted,
        );
    };
    ($open:expr; $($case:ident,)*) => {$(
        #[test]
        fn $case() {
            $crate::contract::documents::$case(&$open);
        }
    )*};
}
