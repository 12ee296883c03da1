//! Names that users choose: of clusters, groups and nodes.

use std::fmt;
use std::str::FromStr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Longest allowed name: that of a DNS label, since names become host names.
const NAME_BYTES_MAX: usize = 63;

/// Why a string is not a valid name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NameError {
    #[error("a name cannot be empty")]
    Empty,
    #[error("`{name}` is longer than {NAME_BYTES_MAX} characters")]
    TooLong { name: String },
    #[error("`{name}` contains `{character}`; names consist of letters, digits and inner dashes")]
    Character { name: String, character: char },
}

fn check(name: &str) -> Result<(), NameError> {
    if name.is_empty() {
        return Err(NameError::Empty);
    }
    if name.len() > NAME_BYTES_MAX {
        return Err(NameError::TooLong { name: name.to_owned() });
    }
    let bad = name.chars().find(|c| !(c.is_ascii_alphanumeric() || *c == '-'));
    let edge = name.starts_with('-') || name.ends_with('-');
    match bad.or_else(|| edge.then_some('-')) {
        Some(character) => Err(NameError::Character { name: name.to_owned(), character }),
        None => Ok(()),
    }
}

macro_rules! name {
    ($(#[$doc:meta])* $type:ident) => {
        $(#[$doc])*
        #[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, JsonSchema, Serialize, Deserialize)]
        #[serde(try_from = "String", into = "String")]
        pub struct $type(String);

        impl $type {
            /// Accepts 1 to 63 letters, digits and inner dashes.
            pub fn new(name: impl Into<String>) -> Result<Self, NameError> {
                let name = name.into();
                check(&name)?;
                Ok(Self(name))
            }

            pub fn as_str(&self) -> &str {
                &self.0
            }
        }

        impl fmt::Display for $type {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.pad(&self.0)
            }
        }

        impl FromStr for $type {
            type Err = NameError;

            fn from_str(name: &str) -> Result<Self, NameError> {
                Self::new(name)
            }
        }

        impl TryFrom<String> for $type {
            type Error = NameError;

            fn try_from(name: String) -> Result<Self, NameError> {
                Self::new(name)
            }
        }

        impl From<$type> for String {
            fn from(name: $type) -> String {
                name.0
            }
        }

        impl AsRef<str> for $type {
            fn as_ref(&self) -> &str {
                &self.0
            }
        }
    };
}

name!(
    /// The name of a cluster.
    ClusterName
);
name!(
    /// The name of a group of nodes.
    GroupName
);
name!(
    /// The name of a node: `group-1`, `group-2`….
    NodeName
);

impl NodeName {
    /// Returns the name of the `index`-th node of a group; counting starts at 1.
    pub fn of(group: &GroupName, index: u32) -> Result<Self, NameError> {
        Self::new(format!("{group}-{index}"))
    }

    /// The group according to the name, for nodes without a record.
    pub fn group(&self) -> GroupName {
        let group = self.0.rsplit_once('-').and_then(|(group, _)| GroupName::new(group).ok());
        group.unwrap_or_else(|| GroupName(self.0.clone()))
    }

    /// Whether it has the form that groups give, and is not the name on a machine's label.
    pub fn is_numbered(&self) -> bool {
        self.index().is_some_and(|number| number > 0 && Self::of(&self.group(), number).as_ref() == Ok(self))
    }

    /// The number after the last dash, used for natural order: `web-2` before `web-10`.
    pub fn index(&self) -> Option<u32> {
        self.0.rsplit_once('-')?.1.parse().ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_dns_labels() {
        for good in ["a", "web-1", "Head", "0", "x".repeat(63).as_str()] {
            assert!(NodeName::new(good).is_ok(), "{good}");
        }
        for bad in ["", "-a", "a-", "a_b", "a.b", "ä", "a b", "x".repeat(64).as_str()] {
            assert!(NodeName::new(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn index_is_the_number_behind_the_last_dash() {
        let group = GroupName::new("big-web").unwrap();
        assert_eq!(NodeName::of(&group, 12).unwrap().index(), Some(12));
    }

    #[test]
    fn the_group_of_a_node_is_a_name() {
        for (node, group) in [("web-12", "web"), ("my-web-1", "my-web"), ("single", "single"), ("a--1", "a--1")] {
            assert_eq!(NodeName::new(node).unwrap().group().as_str(), group);
        }
    }
}
