//! Starts the process of an operation, with its request, its files and its environment.

use std::ffi::OsStr;
use std::io::{self, Read as _, Seek as _, Write as _};
use std::os::fd::AsFd as _;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Component, Path, PathBuf};
use std::process::Stdio;

use muster_api::Permission;
use muster_app::paths::plain;
use muster_client::request::{AnyRequest, Confirm, File, Options};
use muster_cluster::context::Context;
use muster_cluster::file::secrets;
use muster_cluster::store::controller_dir::ControllerDir;
use muster_server::Caller;
use muster_types::ClusterName;
use serde::{Deserialize, Serialize};
use tokio::process::{Child, Command};

use super::store::OperationStore;
use crate::commands::environment;
use crate::files::below;

/// Begins the name of an operation's folder among the uploads; its id follows.
const FOLDER: &str = "operation-";
/// The bits of a mode that give the type of the file, and two of their values.
const TYPE: u16 = 0o170_000;
const LINK: u16 = 0o120_000;
const FOLDER_TYPE: u16 = 0o040_000;

/// What the controller has to know of a request before it starts it.
#[derive(Debug, Clone)]
pub struct Requirements {
    pub permission: Permission,
    pub cluster: Option<ClusterName>,
    pub summary: String,
    /// Whether it has paths that may be relative.
    pub has_paths: bool,
}

/// Checks a request. The error is a message for the client.
pub type Examine = fn(&AnyRequest) -> Result<Requirements, String>;

/// What the process reads from its standard input, since arguments are visible to other users.
#[derive(Debug, Serialize, Deserialize)]
pub struct Job {
    pub(super) id: String,
    pub request: AnyRequest,
    pub confirm: Confirm,
    /// Whether the files in its folder become a part of the result.
    pub(super) returns_files: bool,
}

impl Job {
    /// Leaves the rest of the standard input, which is that of `exec`.
    pub fn read() -> io::Result<Self> {
        let mut input = std::fs::File::from(io::stdin().as_fd().try_clone_to_owned()?);
        let mut length = [0; 8];
        input.read_exact(&mut length)?;
        let mut text = Vec::new();
        input.take(u64::from_be_bytes(length)).read_to_end(&mut text)?;
        Ok(serde_json::from_slice(&text)?)
    }

    /// A file without a name, which is complete even if the controller ends.
    fn as_input(&self, folder: &Path) -> io::Result<std::fs::File> {
        let (mut file, text) = (tempfile::tempfile_in(folder)?, serde_json::to_vec(self)?);
        file.write_all(&(text.len() as u64).to_be_bytes())?;
        file.write_all(&text)?;
        if let AnyRequest::Exec(exec) = &self.request {
            file.write_all(exec.input.as_deref().unwrap_or_default().as_bytes())?;
        }
        file.rewind()?;
        Ok(file)
    }
}

pub(super) struct Launch {
    pub(super) caller: Caller,
    pub(super) request: AnyRequest,
    pub(super) options: Options,
    pub(super) requirements: Requirements,
}

impl Launch {
    /// Whether it can use only the files of its request, and none of the controller's machine.
    pub(super) fn is_confined(&self) -> bool {
        let is_copy = matches!(self.request, AnyRequest::CopyFiles(_));
        !self.caller.is_owner() || !self.options.files.is_empty() || (is_copy && self.options.folder.is_none())
    }

    /// Why its options cannot be used.
    pub(super) fn mistake(&self) -> Option<String> {
        let Options { files, secrets, environment, .. } = &self.options;
        if self.is_confined() && !environment.is_empty() {
            return Some(
                "`environment` is only for the controller's owner, and not for requests with `files`".to_owned(),
            );
        }
        if files.is_empty() && !secrets.is_empty() {
            return Some("`secrets` are only for a cluster file that is among `files`".to_owned());
        }
        // A link that one source has brought must not lead another one out of the folder.
        if let AnyRequest::CopyFiles(copy) = &self.request
            && self.is_confined()
            && copy.sources.len() > 1
            && !is_elsewhere(&copy.target)
        {
            return Some("a copy into the result takes one source".to_owned());
        }
        if !files.iter().filter(|file| has_type(file, LINK)).all(|link| self.only_copies(link)) {
            return Some("links must be inside the folder that is the only source of a copy to nodes".to_owned());
        }
        let wrong = files.iter().find(|file| file.bytes().is_err());
        wrong.map(|file| format!("the content of {} is not base64", file.path))
    }

    /// Whether a link is copied without being followed, which could lead to the controller's own files.
    fn only_copies(&self, link: &File) -> bool {
        let AnyRequest::CopyFiles(copy) = &self.request else { return false };
        let [source] = &copy.sources[..] else { return false };
        let [source, link] = [source, &link.path].map(|path| Path::new(".").join(path));
        let is_plain =
            |path: &Path| path.components().all(|part| matches!(part, Component::CurDir | Component::Normal(_)));
        let is_to_nodes = is_elsewhere(&copy.target) && !copy.target.contains("://");
        is_to_nodes && is_plain(&source) && is_plain(&link) && link.starts_with(&source) && link != source
    }

    pub(super) fn start(self, id: &str, context: &Context) -> io::Result<Child> {
        let folder = self.options.folder.as_deref().filter(|_| self.requirements.has_paths);
        let mut folder = plain(&Path::new("/").join(folder.unwrap_or_default()));
        let root = self.is_confined().then(|| self.unpack(&upload_folder(&self.caller, id, context))).transpose()?;
        if let Some(root) = &root {
            folder = below(root, &folder);
            fs_err::create_dir_all(&folder)?;
        }
        let Self { caller, request, options, .. } = self;
        let theirs = options.environment.iter().map(|(name, value)| (name.clone(), value.expose().clone())).collect();
        let returns_files = root.is_some() && options.files.is_empty() && matches!(request, AnyRequest::CopyFiles(_));
        let job = Job { id: id.to_owned(), request, confirm: options.confirm, returns_files };
        // The running program, even if its file has been replaced meanwhile.
        let mut command = Command::new("/proc/self/exe");
        command.arg0("muster").args(["run-operation", id]).current_dir(folder);
        command.env_clear().envs(environment(&caller, theirs, root.as_deref(), context));
        command.stdin(job.as_input(&context.paths.state)?).stdout(Stdio::null()).stderr(Stdio::null());
        // Signals for the controller's terminal do not reach it.
        command.process_group(0).spawn()
    }

    /// Returns the folder without links in its path, because files are checked by their location.
    fn unpack(&self, root: &Path) -> io::Result<PathBuf> {
        muster_stdx::create_private_dir(root)?;
        let (root, folder) =
            (fs_err::canonicalize(root)?, Path::new("/").join(self.options.folder.as_deref().unwrap_or("")));
        let write = |path: &Path, content: &[u8], mode: u16| {
            let path = below(&root, &plain(path));
            fs_err::create_dir_all(path.parent().unwrap_or(&root))?;
            // A copy gives its targets these modes, whatever the controller's umask is.
            for parent in path.ancestors().skip(1).take_while(|parent| parent.starts_with(&root) && *parent != root) {
                fs_err::set_permissions(parent, std::fs::Permissions::from_mode(0o755))?;
            }
            if mode & TYPE == FOLDER_TYPE {
                fs_err::create_dir_all(&path)?;
                return Ok(());
            }
            fs_err::write(&path, content)?;
            fs_err::set_permissions(&path, std::fs::Permissions::from_mode(u32::from((mode & 0o777) | 0o400)))
        };
        for file in &self.options.files {
            write(&folder.join(&file.path), &file.bytes()?, file.mode.unwrap_or(0o644))?;
        }
        if !self.options.secrets.is_empty() {
            write(Path::new(secrets::SENT), &secrets::for_any_cluster(&self.options.secrets), 0o600)?;
        }
        // Last, so that nothing is written through a link. Until now it was a file, so no other path is below it.
        for file in &self.options.files {
            let path = below(&root, &plain(&folder.join(&file.path)));
            if has_type(file, LINK) {
                fs_err::remove_file(&path)?;
                fs_err::os::unix::fs::symlink(OsStr::from_bytes(&file.bytes()?), path)?;
            } else if has_type(file, FOLDER_TYPE) {
                let mode = (file.mode.unwrap_or_default() & 0o777) | 0o700;
                fs_err::set_permissions(path, std::fs::Permissions::from_mode(mode.into()))?;
            }
        }
        Ok(root)
    }
}

fn has_type(file: &File, wanted: u16) -> bool {
    file.mode.is_some_and(|mode| mode & TYPE == wanted)
}

/// Whether `muster copy` takes this for a URL or for a path on nodes.
fn is_elsewhere(target: &str) -> bool {
    let is_scheme = |scheme: &str| {
        scheme.starts_with(|first: char| first.is_ascii_alphabetic())
            && scheme.chars().all(|letter| letter.is_ascii_alphanumeric() || "+-".contains(letter))
    };
    match target.trim_start().split_once("://").filter(|(scheme, _)| is_scheme(scheme)) {
        Some((scheme, _)) => !scheme.eq_ignore_ascii_case("file"),
        None => target
            .rsplit_once(':')
            .is_some_and(|(nodes, path)| path.starts_with(['/', '~']) && !nodes.is_empty() && !nodes.contains('/')),
    }
}

pub(super) fn upload_folder(caller: &Caller, id: &str, context: &Context) -> PathBuf {
    ControllerDir::of(&context.paths).files().join(&caller.name).join(format!("{FOLDER}{id}"))
}

/// Deletes the uploads that killed processes have left behind. Operations outlive controllers, and keep theirs.
pub(crate) fn remove_unused_uploads(context: &Context) {
    let store = OperationStore::of(context);
    let entries = |folder: PathBuf| fs_err::read_dir(folder).into_iter().flatten().flatten();
    for upload in entries(ControllerDir::of(&context.paths).files()).flat_map(|caller| entries(caller.path())) {
        let name = upload.file_name();
        let record = name.to_string_lossy().strip_prefix(FOLDER).map_or(Ok(None), |id| store.get(id));
        if record.is_ok_and(|record| record.is_none_or(|record| record.operation.state.has_ended())) {
            fs_err::remove_dir_all(upload.path()).ok();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_colon_alone_does_not_make_a_target_remote() {
        for target in ["web-1:/srv/", "lab:@web:~/x", "s3://lab/", "davs://example.org:8443/a"] {
            assert!(is_elsewhere(target), "{target}");
        }
        for target in ["./", ":/", "a:/b:c/", "./a:/b", "://a", "file:///a"] {
            assert!(!is_elsewhere(target), "{target}");
        }
    }
}
