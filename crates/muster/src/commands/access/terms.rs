//! The options that tokens and profiles share.

use muster_types::{SignedDuration, Timestamp};

use crate::commands::ca::duration;

#[derive(Debug, clap::Args)]
pub(crate) struct Terms {
    /// To whom it belongs, for `muster access`; default: the person with whose name its own begins
    #[arg(long, value_name = "NAME")]
    pub(crate) person: Option<String>,
    /// The time after which it stops working; default: never
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    expires: Option<SignedDuration>,
}

impl Terms {
    pub(crate) fn expires_at(&self) -> Option<Timestamp> {
        self.expires.map(|time| Timestamp::now() + time)
    }
}

/// For a column of a table.
pub(crate) fn until(end: Option<Timestamp>) -> String {
    match end {
        None => "-".to_owned(),
        Some(end) if end <= Timestamp::now() => "expired".to_owned(),
        Some(end) => end.strftime("%Y-%m-%d %H:%M UTC").to_string(),
    }
}
