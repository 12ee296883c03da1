//! Converts the stored data of earlier releases. Apart from `store::migrations`, no other code on the owner's side knows a release.
//!
//! The first use of such a state converts it in two stages:
//!
//! 1. `store::migrations::tables` saves a backup, and raises the numbers of the formats, which locks earlier programs out. The same transaction
//!    marks every cluster as unconverted.
//! 2. `context::conversion` runs the two lists below for what is marked, and removes the marks. Marks travel with backups and moves, so a
//!    restored cluster is converted in the same way.

mod audit_log;
pub(crate) mod cleanup;
pub(crate) mod edition;
mod image_builds;
mod key_holders;
mod machine_tables;
mod node_documents;
mod saved_files;
mod sentences;
mod versions;

use crate::context::conversion::{ClusterStep, StateStep, Steps};

/// The steps for each cluster, in their order.
///
/// A step edits the records in its first argument, which are stored when all steps have succeeded. It reads and writes documents
/// through the context. It gets the data of any earlier release, and after a crash also its own result, which it must leave as it is.
///
/// After an error, the cluster stays unconverted: it can be shown and removed, but not planned or changed. So a step returns an
/// error only if another attempt may succeed, and chooses a safe value for data that it cannot read.
const CLUSTER_STEPS: &[ClusterStep] = &[
    // One step in each line.
    saved_files::add_version,
    machine_tables::convert_to_text,
    edition::record_defaults,
    sentences::mark_failed_updates,
    sentences::list_failing_checks,
    key_holders::add_authors,
    node_documents::convert_scripts,
];

/// The steps for the documents that belong to no cluster. The same rules apply.
const STATE_STEPS: &[StateStep] = &[audit_log::convert, image_builds::import];

/// The program puts these into its registry. Steps use the rest of this crate, which therefore does not import them.
pub const STEPS: Steps = Steps { of_clusters: CLUSTER_STEPS, of_state: STATE_STEPS };
