//! Parses the paths of `muster copy`.

use std::ffi::{OsStr, OsString};
use std::path::PathBuf;

use muster_console::error::Failure;

/// A path on this machine, or on others.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Place {
    Here(PathBuf),
    Remote(Remote),
    Url(String),
}

/// A path on nodes or hosts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Remote {
    /// A node set, or a list of hosts.
    pub(super) machines: String,
    /// Begins with `/` or `~`.
    pub(super) path: String,
}

impl Place {
    /// A remote path begins with `/` or `~` after the last colon. `./a:/b` is a path on this machine.
    pub(super) fn parse(word: &OsStr) -> Self {
        if let Some(url) = word.to_str().filter(|text| muster_storage::is_url(text)) {
            return Self::Url(url.to_owned());
        }
        let remote = word.to_str().and_then(|text| text.rsplit_once(':'));
        match remote {
            Some((machines, path))
                if path.starts_with(['/', '~']) && !machines.is_empty() && !machines.contains('/') =>
            {
                Self::Remote(Remote { machines: machines.to_owned(), path: path.to_owned() })
            }
            _ => Self::Here(word.into()),
        }
    }

    pub(super) fn remote(&self) -> Option<&Remote> {
        if let Self::Remote(remote) = self { Some(remote) } else { None }
    }

    pub(super) fn path(&self) -> PathBuf {
        match self {
            Self::Here(path) => path.clone(),
            Self::Remote(Remote { path, .. }) | Self::Url(path) => path.into(),
        }
    }

    /// Storage systems have names in UTF-8 only.
    pub(super) fn word(&self) -> Result<String, Failure> {
        let invalid = |path: OsString| Failure::usage(format!("{} is not valid UTF-8", path.display()), "rename it");
        self.path().into_os_string().into_string().map_err(invalid)
    }
}

impl Remote {
    /// Other nodes of the same cluster.
    pub(super) fn with_cluster(&self, nodes: &str) -> String {
        format!("{}{nodes}", self.machines.rfind(':').map_or("", |at| &self.machines[..=at]))
    }
}

/// Where a copy is put.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Target {
    pub(super) folder: String,
    /// The name of the copy; `None` if it keeps its name.
    pub(super) name: Option<String>,
}

impl Target {
    /// A path that ends with `/` is a folder to copy into, and so is every path for several sources.
    pub(super) fn new(path: &str, sources: usize) -> Self {
        let whole = || Self { folder: path.to_owned(), name: None };
        if sources > 1 || path.ends_with('/') {
            return whole();
        }
        match path.rsplit_once('/') {
            Some((folder, name)) if name != "." && name != ".." => {
                let folder = if folder.is_empty() { "/" } else { folder };
                Self { folder: folder.to_owned(), name: Some(name.to_owned()) }
            }
            _ => whole(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn remote_paths_follow_the_last_colon() {
        let remote =
            |machines: &str, path: &str| Place::Remote(Remote { machines: machines.to_owned(), path: path.to_owned() });
        for (word, place) in [
            ("web-[1-3]:/etc/motd", remote("web-[1-3]", "/etc/motd")),
            ("lab:@web:~/x", remote("lab:@web", "~/x")),
            ("ops@[2001:db8::1]:22:/tmp/", remote("ops@[2001:db8::1]:22", "/tmp/")),
            ("a:b", Place::Here("a:b".into())),
            ("./a:/b", Place::Here("./a:/b".into())),
            (":/b", Place::Here(":/b".into())),
        ] {
            assert_eq!(Place::parse(OsStr::new(word)), place);
        }
    }

    #[test]
    fn a_slash_at_the_end_is_a_folder() {
        let target = |path: &str, sources| {
            let Target { folder, name } = Target::new(path, sources);
            (folder, name.unwrap_or_default())
        };
        assert_eq!(target("/etc/motd", 1), ("/etc".to_owned(), "motd".to_owned()));
        assert_eq!(target("/etc/motd", 2), ("/etc/motd".to_owned(), String::new()));
        assert_eq!(target("/srv/", 1), ("/srv/".to_owned(), String::new()));
        assert_eq!(target("/srv", 1), ("/".to_owned(), "srv".to_owned()));
        assert_eq!(target("~", 1), ("~".to_owned(), String::new()));
        assert_eq!(target("~/x", 1), ("~".to_owned(), "x".to_owned()));
    }
}
