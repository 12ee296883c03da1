//! Says which access the steps of a document give or end. Grants, revocations and reverts all start from [`of`].

mod entry;
mod files;
mod formats;
pub(crate) mod grants;
pub(crate) mod rights;

pub(crate) use self::entry::{Access, Entry};
pub(crate) use self::files::{add_line, is_required, lines_of};
pub(crate) use self::formats::lists_rights;
pub use self::formats::{gives_access, is_read_by_muster, may_be_configuration};
use crate::step::Step;

pub(crate) fn of(steps: &[Step]) -> impl Iterator<Item = Entry> {
    steps.iter().flat_map(|step| step.kind.declared().access())
}
