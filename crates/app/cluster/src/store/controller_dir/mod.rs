//! Finds and locks the controller's own folder and socket, and opens its documents.

mod address;
pub(crate) mod move_mark;

use std::path::{Path, PathBuf};

use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_app::paths::Paths;
use muster_pki::Authority;
use muster_server::Operators;
use muster_stdx::{FileLock, LockMode};
use muster_store::Documents;
use muster_types::ClusterName;

use crate::store::migrations::tables;
pub use address::Served;

/// The command name in the controller's leases.
pub const HOLDER: &str = "muster serve";
/// Stands in place of the cluster name in certificates of the controller's CA.
const AUTHORITY: &str = "controller";

/// Exists while the keys of a stolen state are being replaced.
const THEFT: &str = "theft";

/// A file that a remote client uploaded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Sent {
    /// The operator who uploaded it.
    pub caller: String,
    /// Its path on the client.
    pub path: PathBuf,
}

impl std::fmt::Display for Sent {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}:{}", self.caller, self.path.display())
    }
}

/// The controller's folder and socket.
#[derive(Debug, Clone)]
pub struct ControllerDir {
    pub folder: PathBuf,
    pub socket: PathBuf,
    documents: Documents,
}

impl ControllerDir {
    pub fn of(paths: &Paths) -> Self {
        Self {
            folder: paths.state.join("controller"),
            socket: paths.runtime.join("controller.sock"),
            documents: tables::documents(paths).at("controller"),
        }
    }

    /// Whether a controller of this machine accepts connections. Without a listener, the attempt fails at once.
    pub fn answers(&self) -> bool {
        std::os::unix::net::UnixStream::connect(&self.socket).is_ok()
    }

    /// Whether a controller runs for this state folder, or a move excludes one. Creates nothing.
    pub fn is_locked(&self) -> std::io::Result<bool> {
        match fs_err::File::open(self.folder.join("lock")) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(false),
            file => Ok(FileLock::try_acquire(file?, LockMode::Exclusive)?.is_none()),
        }
    }

    pub fn operators(&self) -> Operators {
        Operators::new(self.documents.clone())
    }

    pub fn is_theft_open(&self) -> Result<bool, Failure> {
        Ok(self.documents.contains(THEFT)?)
    }

    pub fn set_theft_open(&self, is_open: bool) -> Result<(), Failure> {
        Ok(if is_open { self.documents.put(THEFT, []) } else { self.documents.remove(THEFT) }?)
    }

    /// The folder of uploaded files. It has a subfolder for each caller, and in that one for each command, which is deleted
    /// with the command.
    pub fn files(&self) -> PathBuf {
        self.folder.join("files")
    }

    /// Returns the origin of a file if it was uploaded. Uploaded files are not trusted like those of this machine's owner,
    /// whoever refers to them.
    pub fn sent(&self, file: &Path) -> Option<Sent> {
        // Commands get the path with symbolic links resolved.
        let whole = self.folder.canonicalize().map(|folder| Self { folder, ..self.clone() }.files());
        let places = [Some(self.files()), whole.ok()];
        // With a shared state, another controller may have received it.
        let own = self.files();
        let ending: PathBuf = own.iter().skip(own.iter().count().saturating_sub(3)).collect();
        let of_other = file.ancestors().filter(|place| place.ends_with(&ending)).last();
        let mut parts = places
            .iter()
            .flatten()
            .map(PathBuf::as_path)
            .chain(of_other)
            .find_map(|place| file.strip_prefix(place).ok())?
            .components();
        let caller = parts.next()?.as_os_str().to_string_lossy().into_owned();
        parts.next()?;
        Some(Sent { caller, path: Path::new("/").join(parts) })
    }

    /// The last address of this state folder's controller.
    pub fn served(&self) -> Option<Served> {
        Served::read(&self.folder)
    }

    /// The controller's own CA, if it has one.
    pub fn existing_authority(&self) -> Result<Option<Authority>, Failure> {
        Ok(Authority::open(&self.documents.at("pki"), &ClusterName::new(AUTHORITY).expect("letters make a name"))?)
    }

    /// The controller's own CA. Created on first use.
    pub fn authority(&self) -> Result<Authority, Failure> {
        let name = ClusterName::new(AUTHORITY).expect("letters make a name");
        let authority = Authority::open_or_create(&self.documents.at("pki"), &name)?;
        // Browsers and `curl` need the certificate as a file.
        let exported = self.folder.join("pki/ca.crt");
        if !fs_err::read_to_string(&exported).is_ok_and(|found| found == authority.renewed_pem()) {
            muster_stdx::create_private_dir(&self.folder.join("pki"))?;
            muster_stdx::write_atomic(&exported, authority.renewed_pem().as_bytes(), 0o600)?;
        }
        Ok(authority)
    }

    /// Held for the lifetime of the controller, so that there is only one for each state folder.
    pub fn lock(&self) -> Result<FileLock, Failure> {
        muster_stdx::create_private_dir(&self.folder)?;
        let file = muster_stdx::append_private(&self.folder.join("lock"))?;
        FileLock::try_acquire(file, LockMode::Exclusive)?.ok_or_else(|| {
            Failure::new(
                "another controller is already running for this state folder",
                format!("its socket is {}", self.socket.display()),
                ExitStatus::FAILED,
            )
        })
    }
}
