//! Reads credentials from Occopus' `auth_data.yaml`. They are read by each command, and never stored.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use muster_doc::read::{Findings, MapReader};
use muster_doc::{SourceMap, Tree, codes};
use muster_provider::{Credentials, ProviderError};
use muster_types::Redacted;
use muster_types::text;
use serde::{Deserialize, Serialize};

use crate::Result;

const FILE: &str = "auth_data.yaml";
const VARIABLE: &str = "OCCOPUS_AUTH_DATA_PATH";
/// Set in commands of remote operators: the folder with the files that they have sent.
const UPLOAD_ROOT: &str = "MUSTER_FROM_ELSEWHERE";

/// The setting `auth_data`, which selects an entry of that file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuthData {
    /// If it does not exist, the file is searched where Occopus does.
    file: Option<PathBuf>,
    /// The resource section. An entry applies if all of its keys have these values.
    resource: BTreeMap<String, String>,
}

impl AuthData {
    pub fn read(tree: &Tree, out: &mut Findings) -> Option<Self> {
        let mut map = MapReader::new(tree, "`auth_data`", out)?;
        let file = map.optional::<String>("file", out).map(PathBuf::from);
        let resource = map.required::<Tree>("match", "write the keys of an entry, as in `match: { type: ec2 }`", out);
        map.finish(out);
        Some(Self { file, resource: texts(&resource?).collect() })
    }

    /// Uses the file of an earlier command, unless one is named. A remote operator can name only that one, or one that was sent.
    pub fn or_file_of(&self, earlier: Option<&Self>) -> Result<Self> {
        let earlier = earlier.and_then(|earlier| earlier.file.as_ref());
        let real = |path: &PathBuf| fs_err::canonicalize(path).ok();
        if let (Some(root), Some(named)) = (std::env::var_os(UPLOAD_ROOT), self.file.as_ref().and_then(real))
            && !named.starts_with(root)
            && earlier.and_then(real).as_ref() != Some(&named)
        {
            let message = "`auth_data` names a file of the controller's machine";
            return Err(ProviderError::permanent("read the credentials", message)
                .hint(format!("leave out `file`; the controller's owner can put it at ~/.occopus/{FILE}")));
        }
        Ok(Self { file: self.file.as_ref().or(earlier).cloned(), resource: self.resource.clone() })
    }

    /// Whether this process runs the command of a remote operator.
    pub fn is_for_remote_operator() -> bool {
        std::env::var_os(UPLOAD_ROOT).is_some()
    }

    /// Keeps a remote operator from sending a password of the controller to a server that its entry does not name. The default file
    /// counts even if one was sent, since that is gone after the command.
    pub fn require_entry_for(&self, endpoint: &str) -> Result<()> {
        let Some(root) = std::env::var_os(UPLOAD_ROOT) else { return Ok(()) };
        let is_sent = |path: &PathBuf| fs_err::canonicalize(path).is_ok_and(|path| path.starts_with(&root));
        let files = [self.find(), Self { file: None, resource: BTreeMap::new() }.find()].into_iter().flatten();
        for tree in files.filter(|path| !is_sent(path)).filter_map(|path| parse(read(&path).ok()?)) {
            if self.entries(&tree).any(|entry| entry.get("endpoint").and_then(Tree::as_str) != Some(endpoint)) {
                let message = format!("the controller's entry in {FILE} does not name the endpoint {endpoint}");
                return Err(ProviderError::permanent("read the credentials", message)
                    .hint("the controller's owner can add `endpoint` to that entry"));
            }
        }
        Ok(())
    }

    fn entries<'a>(&self, file: &'a Tree) -> impl Iterator<Item = &'a Tree> {
        let applies = |entry: &&Tree| texts(entry).all(|(key, value)| self.resource.get(&key) == Some(&value));
        file.get("resource").and_then(Tree::as_seq).unwrap_or_default().iter().filter(applies)
    }

    /// With the absolute path of the file, for commands in other folders.
    pub fn located(&self) -> Self {
        let found = self.find().and_then(|path| std::path::absolute(path).ok());
        Self { file: found.or_else(|| self.file.clone()), resource: self.resource.clone() }
    }

    fn find(&self) -> Option<PathBuf> {
        let home = std::env::home_dir().map(|home| home.join(".occopus").join(FILE));
        let named = [self.file.clone(), std::env::var_os(VARIABLE).map(PathBuf::from), home].into_iter().flatten();
        named.chain([FILE.into(), Path::new("/etc/occopus").join(FILE)]).find(|path| path.is_file())
    }

    /// The values of the one entry that applies. Errors never quote the file.
    pub fn credentials(&self) -> Result<Credentials> {
        let failed = |message: String| ProviderError::permanent("read the credentials", message);
        let path = self.find().ok_or_else(|| {
            failed(format!("there is no {}", self.file.as_deref().unwrap_or(Path::new(FILE)).display()))
                .hint(format!("put it at ~/.occopus/{FILE}, or name it in the variable {VARIABLE}"))
        })?;
        let text = read(&path).map_err(|error| failed(error.to_string()))?;
        let tree = parse(text).ok_or_else(|| failed(format!("{} is not valid YAML", path.display())))?;
        let entries: Vec<&Tree> = self.entries(&tree).filter_map(|entry| entry.get("auth_data")).collect();
        if let [one] = entries[..] {
            return Ok(texts(one).map(|(key, value)| (key, Redacted::new(value))).collect());
        }
        let shown = ["type", "endpoint", "name"].map(|key| Some(format!("{key}: {}", self.resource.get(key)?)));
        let shown = shown.into_iter().flatten().collect::<Vec<_>>().join(", ");
        Err(failed(format!("{} entries of {} apply to `{shown}`", entries.len(), path.display()))
            .hint("exactly one entry below `resource:` must apply; distinguish several by `endpoint` or `name`"))
    }
}

fn read(path: &Path) -> std::io::Result<String> {
    Ok(text::decode(&path.display(), &fs_err::read(path)?)?)
}

/// Tags are ignored: entries for Chef import their keys.
fn parse(text: String) -> Option<Tree> {
    let mut sources = SourceMap::default();
    let id = sources.add(FILE, text);
    let (tree, _, found) = muster_doc::parse_tagged(&sources, id, &[]);
    tree.filter(|_| !found.iter().any(|found| found.is_error() && found.code != codes::YAML_TAG))
}

fn texts(map: &Tree) -> impl Iterator<Item = (String, String)> {
    let entries = map.as_map().unwrap_or_default().iter();
    entries.filter_map(|(key, value)| Some((key.text.clone(), value.as_str()?.to_owned())))
}
