//! Small documents that tell later commands what this one has ordered, since EC2 may not show it for minutes.

use muster_store::{Documents, Durability, Write};
use muster_types::Timestamp;

use crate::Result;
use crate::api::VISIBLE_WITHIN;

/// Begins the names of machines that were ordered and not listed since. The text is their id, once it is known.
pub(crate) const UNSEEN_MACHINE: &str = "unseen-machine-";
/// The same for security groups.
pub(crate) const UNSEEN_GROUP: &str = "unseen-group-";

pub(crate) struct Notes(pub(crate) Documents);

impl Notes {
    pub(crate) fn get(&self, name: &str) -> Option<String> {
        self.0.text(name).ok()?
    }

    pub(crate) fn set(&self, name: &str, text: &str) -> Result<()> {
        self.write(name, text, Durability::PowerFailure)
    }

    /// Writes an empty note.
    pub(crate) fn mark(&self, name: &str) -> Result<()> {
        self.set(name, "")
    }

    /// Adds the text to an empty note. After a power failure, it may be empty again.
    pub(crate) fn complete(&self, name: &str, text: &str) -> Result<()> {
        self.write(name, text, Durability::ProcessCrash)
    }

    fn write(&self, name: &str, text: &str, durability: Durability) -> Result<()> {
        let writes = vec![Write::put(name, text), Write::json(time_of(name), &Timestamp::now())?];
        Ok(self.0.commit_with(writes, durability).map(drop)?)
    }

    /// A note that stays only makes later commands wait longer.
    pub(crate) fn clear(&self, name: &str) {
        if self.get(name).is_some() {
            let writes = [name.to_owned(), time_of(name)].map(|name| Write::Remove { name });
            self.0.commit_with(writes.into(), Durability::ProcessCrash).ok();
        }
    }

    /// The names of notes about resources that may still appear. A call may be repeated for a while after its note was written.
    pub(crate) fn unseen(&self, kind: &str) -> Vec<String> {
        let now = Timestamp::now();
        let is_old = |name: &str| {
            // A note without a time gets it here.
            let written = self.0.update_json(&time_of(name), |at: &mut Option<Timestamp>| *at.get_or_insert(now));
            written.is_ok_and(|at| at < now - 3 * VISIBLE_WITHIN)
        };
        // If the notes cannot be read, anything may still appear.
        let Ok(names) = self.0.names() else { return vec![kind.to_owned()] };
        names.into_iter().filter(|name| name.starts_with(kind) && !is_old(name)).collect()
    }
}

fn time_of(name: &str) -> String {
    format!("noted-at/{name}")
}

/// Shortens a token for names of notes, and for EC2's limit of 64 characters.
pub(crate) fn short(token: &str) -> String {
    muster_aws::sha256_hex(token.as_bytes())[..32].to_owned()
}
