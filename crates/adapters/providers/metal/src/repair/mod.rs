//! Changes and repairs installed systems without erasing them.

pub(crate) mod card;
pub(crate) mod in_place;
pub(crate) mod network;
mod rescue;
pub(crate) mod takeover;
