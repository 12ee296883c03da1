//! Defines what the code for each item works with, and what it answers.

use std::path::Path;

use muster_cloudinit::Step;

use crate::apply::steps::Machine;
use crate::apply::steps::undo::takeover::Occasion;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::apply) enum Assessment {
    /// Nothing of the cluster is left of it.
    Gone,
    /// It stays or goes with its folder, and is not listed. It is assessed again if that returns to a document.
    WithFolder,
    /// Says what undoing it does.
    Undo(&'static str),
    /// The same for what the host had before the cluster, so the plan asks.
    TakeOut(&'static str),
    /// It is on a shared file system, and is undone when no node wants it any more.
    Shared,
    /// It is undone only if the user names it. Has the reason.
    OnRequest(&'static str),
    /// Muster cannot undo it. Has the reason.
    Stays(&'static str),
}

#[derive(Clone, Copy)]
pub(in crate::apply) struct Undoer<'a> {
    pub(in crate::apply) machine: &'a Machine,
    /// The private folder for scripts, and for copies of removed files.
    pub(in crate::apply) folder: &'a Path,
    /// The steps of the document that the items have left.
    pub(in crate::apply) wanted: &'a [Step],
    /// Why the item at hand has left.
    pub(in crate::apply) occasion: Occasion,
}
