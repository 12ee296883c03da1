//! Parses the paths of `muster copy`.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};

use muster_app::env::UPLOAD_ROOT;
use muster_app::error::Failure;
use muster_app::paths::plain;
use muster_storage::{Location, name};

use crate::request::failure;

/// A path on this machine, or on others.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum CopyPath {
    Here(PathBuf),
    Remote(Remote),
    Url(String),
}

/// A path on nodes or hosts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Remote {
    /// A node set, or a list of hosts.
    pub(crate) machines: String,
    /// Begins with `/` or `~`.
    pub(crate) path: String,
}

impl CopyPath {
    /// A remote path begins with `/` or `~` after the last colon. `./a:/b` is a path on this machine.
    pub(crate) fn parse(word: &OsStr) -> Self {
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

    fn here(&self) -> Option<&Path> {
        if let Self::Here(path) = self { Some(path) } else { None }
    }

    pub(crate) fn remote(&self) -> Option<&Remote> {
        if let Self::Remote(remote) = self { Some(remote) } else { None }
    }

    /// A URL, or an absolute path. A controller must not copy its own files for clients on other machines, but
    /// only those that they have sent, which are gone when a copy in the background begins.
    pub(crate) fn word(&self, is_background: bool) -> Result<String, Failure> {
        let word = match self {
            Self::Here(path) => &name::from_path(path),
            Self::Remote(Remote { path, .. }) | Self::Url(path) => path,
        };
        let absolute = Location::absolute(word).map_err(failure)?;
        if let Some(root) = std::env::var_os(UPLOAD_ROOT)
            && Location::parse(word).map_err(failure)?.is_local()
            && (is_background || !plain(&name::to_path(&absolute)).starts_with(root))
        {
            let message = format!("`{word}` is a path on this machine, but the copy would run on the controller");
            let hint = if is_background { "add `--context local`" } else { "send the files, and use relative paths" };
            return Err(Failure::usage(message, hint));
        }
        Ok(absolute)
    }
}

impl Remote {
    /// The path on one machine, as storage systems name it.
    pub(crate) fn url(&self, scheme: &str, machine: &str) -> Result<String, Failure> {
        match self.path.split('/').next() {
            Some("" | "~") => Ok(format!("{scheme}://{machine}/{}", self.path.trim_start_matches('/'))),
            _ => Err(Failure::usage(format!("{} is in another user's home", self.path), "write its whole path")),
        }
    }

    /// The path on any of the machines.
    pub(crate) fn location(&self) -> Result<Location, Failure> {
        Location::parse(&self.url("node", "any")?).map_err(failure)
    }

    /// Other nodes of the same cluster.
    pub(crate) fn with_cluster(&self, nodes: &str) -> String {
        format!("{}{nodes}", self.machines.rfind(':').map_or("", |at| &self.machines[..=at]))
    }
}

/// Whether a copy within this machine is probably a mistake: it has a path such as `web-1:notes`, or copies a file to `web-1`.
pub(crate) fn is_meant_for_nodes(sources: &[CopyPath], target: &CopyPath) -> bool {
    let names_nodes = |path: &Path| path.to_string_lossy().split('/').next().is_some_and(|it| it.contains([':', '@']));
    let is_new_name = target.here().is_some_and(|path| !path.to_string_lossy().contains('/') && !path.exists());
    let sources = || sources.iter().filter_map(CopyPath::here);
    sources().chain(target.here()).any(names_nodes) || is_new_name && !sources().all(Path::is_dir)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn remote_paths_follow_the_last_colon() {
        let remote = |machines: &str, path: &str| {
            CopyPath::Remote(Remote { machines: machines.to_owned(), path: path.to_owned() })
        };
        for (word, place) in [
            ("web-[1-3]:/etc/motd", remote("web-[1-3]", "/etc/motd")),
            ("lab:@web:~/x", remote("lab:@web", "~/x")),
            ("ops@[2001:db8::1]:22:/tmp/", remote("ops@[2001:db8::1]:22", "/tmp/")),
            ("a:b", CopyPath::Here("a:b".into())),
            ("./a:/b", CopyPath::Here("./a:/b".into())),
            (":/b", CopyPath::Here(":/b".into())),
        ] {
            assert_eq!(CopyPath::parse(OsStr::new(word)), place);
        }
    }

    #[test]
    fn a_slash_at_the_end_is_a_folder() {
        for (path, is_into) in
            [("/etc/motd", false), ("/srv/", true), ("/", true), ("/srv/.", true), ("~", true), ("~/x", false)]
        {
            let location = Remote { machines: "n".to_owned(), path: path.to_owned() }.location().unwrap();
            assert_eq!(muster_storage::plan::is_into(1, &location), is_into, "{path}");
        }
    }
}
