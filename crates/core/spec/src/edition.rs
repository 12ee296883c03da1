//! Reads `edition`, which selects the defaults of settings that can also be written one by one.

use muster_doc::read::{Findings, MapReader};

/// The value of `edition` for new files.
pub const LATEST: u16 = 2027;

/// The settings whose default depends on the edition. `Default` gives those of a file without one.
#[expect(clippy::struct_excessive_bools, reason = "a table of independent defaults")]
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Defaults {
    /// `muster.prune` of cloud-config.
    pub prune: bool,
    /// `rollout` of each group.
    pub rollout: bool,
    /// `confirm_undo` of the cluster.
    pub confirm_undo: bool,
    /// Whether the variables of recipes have their `edition_default`.
    pub recipe_vars: bool,
    /// `fixed_address` of `vpn`.
    pub fixed_hub_address: bool,
}

pub(crate) fn read(map: &mut MapReader<'_>, out: &mut Findings) -> Defaults {
    let Some(field) = map.field("edition") else { return Defaults::default() };
    if field.tree.as_str().and_then(|text| text.trim().parse().ok()) == Some(LATEST) {
        return Defaults { prune: true, rollout: true, confirm_undo: true, recipe_vars: true, fixed_hub_address: true };
    }
    let hint = format!("write `edition: {LATEST}`; a later edition needs a newer version of Muster");
    field.wrong("a known edition", &hint, out);
    Defaults::default()
}
