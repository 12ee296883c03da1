//! Describes the operating systems on which a recipe works, and its names and paths for each.

use std::fmt;

use muster_doc::Tree;

/// Values of `ID` in os-release for rebuilds of Red Hat Enterprise Linux, which have the same packages.
const ENTERPRISE: [&str; 5] = ["rocky", "almalinux", "rhel", "centos", "ol"];
/// The other members of the family `redhat`.
const RELATED: [&str; 2] = ["fedora", "amzn"];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Distribution {
    Debian,
    Ubuntu,
    RedHat,
}

/// An operating system, by `ID` and `VERSION_ID` of os-release.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct System {
    id: String,
    version: String,
}

impl System {
    /// Reads a node's fact, such as `rocky 9.4`.
    pub fn of_fact(text: &str) -> Option<Self> {
        let mut words = text.split_whitespace();
        let id = words.next().filter(|id| id.starts_with(|first: char| first.is_ascii_alphabetic()))?;
        Some(Self { id: id.to_ascii_lowercase(), version: words.next().unwrap_or_default().to_owned() })
    }

    pub fn as_fact(&self) -> String {
        format!("{} {}", self.id, self.version)
    }

    /// What the name of an image says, as in `debian-13`, `rockylinux:9` or `amazon/al2023-ami-2023*`.
    pub fn of_image(name: &str) -> Option<Self> {
        let name = name.rsplit('/').next()?.to_ascii_lowercase();
        let (id, rest) = name.split_at(name.find(|letter: char| letter.is_ascii_digit())?);
        let id = match id.trim_end_matches(['-', ':', ' ', '_']) {
            "rockylinux" => "rocky",
            "al" | "amazonlinux" => "amzn",
            id => id,
        };
        let version = rest.split(|letter: char| !letter.is_ascii_digit() && letter != '.').next()?;
        let is_known =
            ["debian", "ubuntu", "alpine"].iter().chain(&ENTERPRISE).chain(&RELATED).any(|known| *known == id);
        is_known.then(|| Self { id: id.to_owned(), version: version.to_owned() })
    }

    pub fn uses_apt(&self) -> bool {
        matches!(self.origin(), Some((Distribution::Debian | Distribution::Ubuntu, _)))
    }

    /// Its distribution, or the one that it follows, with a number that is higher for later releases. For Debian and Ubuntu, that is
    /// the year, so that they can be compared. A system without a version counts as the latest.
    fn origin(&self) -> Option<(Distribution, u32)> {
        let major = u32::from(self.version.split('.').next()?.parse().unwrap_or(u16::MAX));
        match self.id.as_str() {
            "debian" | "raspbian" => Some((Distribution::Debian, 1999 + 2 * major)),
            "ubuntu" | "pop" | "neon" => Some((Distribution::Ubuntu, 2000 + major)),
            "linuxmint" => Some((Distribution::Ubuntu, 1980 + 2 * major)),
            id if ENTERPRISE.contains(&id) || RELATED.contains(&id) => Some((Distribution::RedHat, major)),
            _ => None,
        }
    }

    /// The keys of `systems` that apply to it, best first, each with whether it means this very system.
    fn keys(&self) -> Vec<(String, bool)> {
        let (id, major) = (self.id.as_str(), self.version.split('.').next().unwrap_or_default());
        let mut keys = vec![(self.to_string(), true), (format!("{id}-{major}"), true), (id.to_owned(), true)];
        if ENTERPRISE.contains(&id) {
            keys.extend(ENTERPRISE.map(|rebuild| (format!("{rebuild}-{major}"), false)));
        }
        if ENTERPRISE.contains(&id) || RELATED.contains(&id) {
            keys.push(("redhat".to_owned(), true));
        }
        keys
    }
}

impl fmt::Display for System {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.version.is_empty() { f.write_str(&self.id) } else { write!(f, "{}-{}", self.id, self.version) }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Support {
    Tested,
    Untested,
    /// With the reason.
    Refused(String),
}

/// The key `systems` of a recipe without the values, in its order.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SupportedSystems(pub Vec<(String, Support)>);

impl SupportedSystems {
    /// A recipe that lists no system makes no claim, and counts as tested everywhere.
    pub fn on(&self, system: &System) -> Support {
        match self.position(system).map(|(at, is_same)| (&self.0[at].1, is_same)) {
            None if self.0.is_empty() => Support::Tested,
            None | Some((Support::Tested, false)) => Support::Untested,
            Some((support, _)) => support.clone(),
        }
    }

    pub fn lists(&self, system: &System) -> bool {
        self.position(system).is_some()
    }

    pub fn tested(&self) -> Vec<&str> {
        self.0.iter().filter(|(_, support)| *support == Support::Tested).map(|(name, _)| name.as_str()).collect()
    }

    /// The latest entry of its family that is not later than the system, or else the earliest.
    fn nearest_relative(&self, system: &System) -> Option<usize> {
        let (distribution, release) = system.origin()?;
        let usable = self.0.iter().enumerate().filter(|(_, (_, support))| !matches!(support, Support::Refused(_)));
        let ranked = usable.filter_map(|(at, (key, _))| {
            let listed = System::of_fact(&key.replacen('-', " ", 1))?;
            let (other, other_release) = listed.origin()?;
            let other_release = if listed.version.is_empty() { release } else { other_release };
            // Ubuntu takes its packages from Debian, but not the other way round.
            let is_distant = match (distribution, other) {
                (Distribution::Debian, Distribution::Ubuntu) => true,
                (Distribution::Ubuntu, Distribution::Debian) => false,
                _ if distribution == other => false,
                _ => return None,
            };
            Some(((is_distant, other_release > release, other_release.abs_diff(release)), at))
        });
        ranked.min().map(|(_, at)| at)
    }

    fn position(&self, system: &System) -> Option<(usize, bool)> {
        let position = |key: &str| self.0.iter().position(|(name, _)| name == key);
        system.keys().into_iter().find_map(|(key, is_same)| Some((position(&key)?, is_same)))
    }
}

/// The key `systems` of a recipe.
#[derive(Debug, Clone, Default)]
pub struct Systems {
    pub supported: SupportedSystems,
    /// A mapping for each of them, completed with the values of the first.
    pub values: Vec<Tree>,
}

impl Systems {
    /// What templates see as `system`: the values of its entry, of its nearest relative, or of the first entry.
    pub fn values_for(&self, system: Option<&System>) -> Option<&Tree> {
        let position = |system| {
            self.supported.position(system).map(|(at, _)| at).or_else(|| self.supported.nearest_relative(system))
        };
        self.values.get(system.and_then(position).unwrap_or(0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_images_are_read() {
        for (image, expected) in [
            ("debian-13", Some("debian-13")),
            ("docker.io/library/debian:12-slim", Some("debian-12")),
            ("Ubuntu 24.04 LTS", Some("ubuntu-24.04")),
            ("rockylinux:9", Some("rocky-9")),
            ("amazon/al2023-ami-2023*", Some("amzn-2023")),
            ("ami-0123", None),
            ("debian", None),
            ("host", None),
        ] {
            assert_eq!(System::of_image(image).map(|system| system.to_string()).as_deref(), expected, "{image}");
        }
    }

    #[test]
    fn an_unlisted_system_has_a_nearest_relative() {
        let listed = ["debian-12", "debian-13", "ubuntu-24.04", "ubuntu-28.04", "rocky-9"];
        let supported = SupportedSystems(listed.map(|name| (name.to_owned(), Support::Tested)).to_vec());
        for (fact, expected) in [
            ("ubuntu 26.04", Some("debian-13")),
            ("ubuntu 24.10", Some("ubuntu-24.04")),
            ("ubuntu 22.04", Some("debian-12")),
            ("linuxmint 22.1", Some("ubuntu-24.04")),
            ("debian", Some("debian-13")),
            ("almalinux 10.0", Some("rocky-9")),
            ("arch", None),
        ] {
            let found = supported.nearest_relative(&System::of_fact(fact).unwrap());
            assert_eq!(found.map(|at| listed[at]), expected, "{fact}");
        }
    }

    #[test]
    fn the_closest_entry_applies() {
        let refused = Support::Refused("no".to_owned());
        let listed = [("debian-12", Support::Tested), ("rocky-9", Support::Tested), ("redhat", refused.clone())];
        let supported = SupportedSystems(listed.map(|(name, support)| (name.to_owned(), support)).to_vec());
        for (fact, expected) in [
            ("debian 12", Support::Tested),
            ("debian 14", Support::Untested),
            ("rocky 9.4", Support::Tested),
            ("almalinux 9.4", Support::Untested),
            ("rocky 8.10", refused.clone()),
            ("fedora 42", refused),
            ("arch", Support::Untested),
        ] {
            assert_eq!(supported.on(&System::of_fact(fact).unwrap()), expected, "{fact}");
        }
        assert_eq!(SupportedSystems::default().on(&System::of_fact("arch").unwrap()), Support::Tested);
    }
}
