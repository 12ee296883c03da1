//! Repairs installed systems without erasing them.

pub(crate) mod card;
mod rescue;
pub(crate) mod takeover;
