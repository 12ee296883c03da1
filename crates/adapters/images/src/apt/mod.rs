//! Reads package sources and proxies of the machine's own apt, and writes the configuration for apt in an image build.

mod sources;

use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use self::sources::{KEYRING, Source};
use crate::Release;
use crate::store::short;

/// Settings of `Acquire::` that say what to fetch, not how; here our own values apply.
const OVERRIDDEN: [&str; 5] = ["IndexTargets", "CompressionTypes", "Changelogs", "Languages", "GzipIndexes"];

/// How packages are fetched.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Apt {
    #[serde(default)]
    pub(crate) release: Release,
    /// The content of a sources.list. With a mirror of the user's choice, only the first line must exist on the server.
    pub(crate) sources: String,
    pub(crate) is_mirror: bool,
    /// Lines for apt.conf, such as proxies; may contain passwords.
    pub(crate) acquire: String,
    /// Identifies the sources: package lists are cached separately for each.
    pub(crate) key: String,
    /// The lines for a node's own apt: only those that also work on the node.
    pub(crate) for_nodes: String,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum AptError {
    #[error("the keyring {} is missing; package signatures cannot be verified", .0.display())]
    NoKeyring(PathBuf),
    #[error("cannot read the settings of this machine's apt")]
    Read(#[source] io::Error),
    #[error("cannot store a key of this machine's apt")]
    Key(#[source] io::Error),
}

impl AptError {
    pub(crate) fn hint(&self) -> &'static str {
        match self {
            Self::NoKeyring(path) if path == Path::new(KEYRING) => "install it: apt-get install debian-archive-keyring",
            Self::NoKeyring(_) => "`signed-by` in /etc/apt names it: create the file, or correct its name",
            Self::Read(_) | Self::Key(_) => "check the output of `apt-config dump`",
        }
    }
}

impl Apt {
    /// Reads the machine's settings, or uses a mirror instead. `keys` is a folder for keys embedded in sources files.
    pub(crate) fn of_machine(
        release: Release,
        mirror: Option<&str>,
        keys: &Path,
        with_firmware: bool,
    ) -> Result<Self, AptError> {
        let mut found = match mirror {
            Some(url) => sources::mirror(release, url),
            None => sources::of_release(release, &own_sources().map_err(AptError::Read)?),
        };
        for source in &mut found {
            keep_key(source, keys).map_err(AptError::Key)?;
            check_keyring(source)?;
            if with_firmware && !source.components.iter().any(|component| component == sources::FIRMWARE) {
                source.components.push(sources::FIRMWARE.to_owned());
            }
        }
        let acquire = acquire(&output("apt-config", &["dump"]).unwrap_or_default());
        let text = lines(&found);
        let key = short(&Sha256::digest(text.as_bytes()));
        Ok(Self {
            release,
            sources: text,
            is_mirror: mirror.is_some(),
            acquire,
            key,
            for_nodes: for_nodes(release, found),
        })
    }

    /// An apt.conf with which apt leaves the machine's own apt files alone.
    pub(crate) fn configuration(&self, folders: &AptFolders<'_>) -> String {
        let AptFolders { folder, lists, archives, root } = *folders;
        let state = root.map_or_else(|| folder.join("state"), |root| root.join("var/lib/apt"));
        let status = root.map_or_else(|| PathBuf::from("/dev/null"), |root| root.join("var/lib/dpkg/status"));
        let (folder, lists) = (folder.display(), lists.display());
        let mut text = format!(
            "APT::Sandbox::User \"root\";\nAPT::Get::Assume-Yes \"true\";\nAPT::Color \"false\";\n\
             Dir::Etc::sourcelist \"{folder}/sources.list\";\nDir::Etc::sourceparts \"/dev/null\";\n\
             Dir::Etc::main \"/dev/null\";\nDir::Etc::parts \"/dev/null\";\n\
             Dir::Etc::preferencesparts \"/dev/null\";\nDir::Etc::preferences \"/dev/null\";\n\
             Dir::State \"{}\";\nDir::State::status \"{}\";\nDir::State::lists \"{lists}\";\n\
             Dir::Cache \"{folder}/cache\";\nDir::Cache::archives \"{}\";\nDir::Log \"{folder}/log\";\n\
             {}Acquire::Languages \"none\";\nAcquire::GzipIndexes \"false\";\n",
            state.display(),
            status.display(),
            archives.display(),
            self.acquire,
        );
        if let Some(root) = root {
            text.push_str("DPkg::Options { \"--force-confdef\"; \"--force-confold\"; \"--force-unsafe-io\"; };\n");
            text.push_str("DPkg::Chroot-Directory \"");
            text.push_str(&root.to_string_lossy());
            text.push_str("\";\n");
        }
        text
    }
}

/// The folders that apt uses.
#[derive(Debug, Clone, Copy)]
pub(crate) struct AptFolders<'a> {
    /// Temporary files of this run.
    pub(crate) folder: &'a Path,
    pub(crate) lists: &'a Path,
    pub(crate) archives: &'a Path,
    /// The system that packages are installed into; `None` while only lists are fetched.
    pub(crate) root: Option<&'a Path>,
}

fn lines(sources: &[Source]) -> String {
    sources.iter().flat_map(|source| [source.to_string(), "\n".to_owned()]).collect()
}

/// Selects sources for a node's own apt: HTTP servers whose keys are in the image. Debian's servers if there are none.
fn for_nodes(release: Release, sources: Vec<Source>) -> String {
    let everywhere = |source: &Source| {
        source.uri.starts_with("http")
            && source.options.iter().all(|(name, value)| name == "signed-by" && value == KEYRING)
    };
    let kept: Vec<Source> = sources.into_iter().filter(everywhere).collect();
    if kept.is_empty() { lines(&sources::of_release(release, &[])) } else { lines(&kept) }
}

/// Writes a key that is embedded in a sources file to a file of its own, and refers to that file instead.
fn keep_key(source: &mut Source, keys: &Path) -> io::Result<()> {
    let Some(key) = source.key.take() else { return Ok(()) };
    fs_err::create_dir_all(keys)?;
    let path = keys.join(format!("{}.asc", short(&Sha256::digest(key.as_bytes()))));
    muster_stdx::write_atomic(&path, key.as_bytes(), 0o644)?;
    source.options.push(("signed-by".to_owned(), path.display().to_string()));
    Ok(())
}

fn check_keyring(source: &Source) -> Result<(), AptError> {
    for path in source.option("signed-by").unwrap_or_default().split(',').map(Path::new) {
        // A fingerprint selects one of the trusted keys.
        if path.is_absolute() && !path.exists() {
            return Err(AptError::NoKeyring(path.to_owned()));
        }
    }
    Ok(())
}

/// Every line of the machine's lists of sources. A machine without apt has none.
fn own_sources() -> io::Result<Vec<Source>> {
    let arguments = ["shell", "LIST", "Dir::Etc::sourcelist/f", "PARTS", "Dir::Etc::sourceparts/d"];
    let Ok(text) = output("apt-config", &arguments) else { return Ok(Vec::new()) };
    let path = |name: &str| {
        let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix('='));
        value.map(|value| PathBuf::from(value.trim_matches('\'')))
    };
    let mut files: Vec<PathBuf> = path("LIST").into_iter().filter(|list| list.is_file()).collect();
    if let Some(parts) = path("PARTS").filter(|parts| parts.is_dir()) {
        let mut entries = fs_err::read_dir(parts)?.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
        entries.sort();
        files.extend(entries);
    }
    let mut sources = Vec::new();
    for file in files {
        match file.extension().and_then(|extension| extension.to_str()) {
            Some("sources") => sources.extend(sources::deb822(&fs_err::read_to_string(file)?)),
            Some("list") => sources.extend(sources::one_line(&fs_err::read_to_string(file)?)),
            _ => {}
        }
    }
    // A local folder has another path inside a build, so apt copies packages from it instead of using them in place.
    for source in &mut sources {
        if let Some(path) = source.uri.strip_prefix("file:") {
            source.uri = format!("copy:{path}");
        }
    }
    Ok(sources)
}

/// The lines of `apt-config dump` that say how to fetch.
fn acquire(dump: &str) -> String {
    let ours = |line: &&str| {
        line.strip_prefix("Acquire::").is_some_and(|rest| !OVERRIDDEN.iter().any(|name| rest.starts_with(name)))
    };
    dump.lines().filter(ours).flat_map(|line| [line, "\n"]).collect()
}

fn output(program: &str, arguments: &[&str]) -> io::Result<String> {
    let output = Command::new(program).args(arguments).output()?;
    if !output.status.success() {
        return Err(io::Error::other(format!("{program} ended with {}", output.status)));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_fetch_settings_are_kept() {
        let dump = "APT::Install-Recommends \"0\";\nAcquire::http::Proxy \"http://u:p@proxy:3128\";\n\
                    Acquire::IndexTargets::deb::Packages::Optional \"0\";\nAcquire::Languages:: \"none\";\n\
                    Acquire::Check-Date \"false\";\n";
        assert_eq!(acquire(dump), "Acquire::http::Proxy \"http://u:p@proxy:3128\";\nAcquire::Check-Date \"false\";\n");
    }

    #[test]
    fn nodes_get_only_sources_that_work_there() {
        let own = "deb [trusted=yes] copy:/repo bookworm main\n";
        assert!(
            for_nodes(Release::Debian12, sources::one_line(own))
                .starts_with("deb [signed-by=/usr/share/keyrings/debian-archive")
        );
        let mirror = sources::mirror(Release::Debian12, "http://mirror.example/debian");
        assert_eq!(for_nodes(Release::Debian12, mirror.clone()), lines(&mirror));
    }

    #[test]
    fn a_missing_keyring_is_reported() {
        let folder = tempfile::tempdir().unwrap();
        let missing = folder.path().join("none.gpg");
        let line = format!("deb [signed-by={}] http://x bookworm main", missing.display());
        let source = sources::one_line(&line).remove(0);
        assert!(matches!(check_keyring(&source), Err(AptError::NoKeyring(path)) if path == missing));
        let mut inline = sources::deb822(
            "Types: deb\nURIs: http://x\nSuites: bookworm\nComponents: main\nSigned-By:\n -----BEGIN\n x\n",
        );
        keep_key(&mut inline[0], folder.path()).unwrap();
        check_keyring(&inline[0]).unwrap();
    }
}
