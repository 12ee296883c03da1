//! Accepts the key `edition`, which has no effect.

use muster_doc::read::{Findings, MapReader};

pub(crate) const VALUE: u16 = 2027;

pub(crate) fn check(map: &mut MapReader<'_>, out: &mut Findings) {
    let Some(field) = map.field("edition") else { return };
    if field.tree.as_str().and_then(|text| text.trim().parse().ok()) != Some(VALUE) {
        field.wrong("a known edition", "remove the key, which has no effect", out);
    }
}
