//! Turns cloud-config documents into ordered steps for a node, and determines what a changed document requires.
//! Pure: nothing here touches a machine.

mod append;
mod diff;
mod document;
mod draft;
mod effect;
mod fields;
mod fingerprint;
mod grants;
mod keys;
mod merge_applied;
mod message;
mod read;
mod step;
mod userdata;
mod withheld;

pub use append::{find_addition, place_addition};
pub use diff::{Change, Commands, align, diff};
pub use document::{CloudConfig, STEPS_MAX, parse_document, read_document};
pub use effect::{AccountField, Effect, Item, items};
pub use grants::{Grant, GrantKind, ended_passwords, ends_access, grants, keys_of, losing_access, revoked};
pub use keys::supported_keys;
pub use merge_applied::with_past;
pub use message::expand_message;
pub use read::plain_path;
pub use step::{
    AuthorizedKeys, Class, Command, EtcHosts, FileStep, Followed, Group, Hostname, Lock, Mount, Owner, Package,
    Packages, Password, PowerMode, PowerState, Reload, Secret, Section, Step, StepHash, StepId, StepKind, User,
};
pub use userdata::{Part, PartKind, PartsError, user_data_parts};
pub use withheld::{Barred, Withheld};
