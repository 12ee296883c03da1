//! Names a cluster's containers, network and volumes, and stores the address of their engine.

use std::io;
use std::path::{Path, PathBuf};

use aws_lc_rs::digest::{SHA256, digest};
use muster_containers::Host;
use muster_provider::Documents;
use muster_types::{ClientToken, MachineId, NodeName};
use serde::{Deserialize, Serialize};

const NAME: &str = "engine.json";

/// Written before anything is created, so that later commands use the same engine, whatever the environment variables are then.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct Record {
    id: String,
    engine: Host,
}

#[derive(Debug, Clone)]
pub(crate) struct Scope {
    /// Such as `demo-1f3c09ab`. Other users of the same engine may have a cluster with the same name.
    pub(crate) id: String,
    /// The engine with its machines; `None` if none were created yet.
    pub(crate) engine: Option<Host>,
    /// Identifies the owner's state in labels; nothing is stored in it.
    folder: PathBuf,
    documents: Documents,
}

impl Scope {
    /// `folder`: the provider's folder for this cluster.
    pub(crate) fn open(cluster: &str, folder: &Path, documents: Documents) -> io::Result<Self> {
        let record: Option<Record> = documents.json(NAME)?;
        let (id, engine) =
            record.map_or_else(|| (id(cluster, folder), None), |record| (record.id, Some(record.engine)));
        Ok(Self { id, engine, folder: folder.to_owned(), documents })
    }

    pub(crate) fn remember(&self, engine: &Host) -> io::Result<()> {
        self.remember_as(&self.id, engine)
    }

    /// Does nothing if there is a record. Another id takes effect when the scope is opened again.
    pub(crate) fn remember_as(&self, id: &str, engine: &Host) -> io::Result<()> {
        let record = Record { id: id.to_owned(), engine: engine.clone() };
        Ok(self.documents.get_or_put(NAME, &serde_json::to_vec(&record)?).map(drop)?)
    }

    /// Also true if that is unknown: an engine that does not answer must not count as empty.
    pub(crate) fn is_remembered(&self) -> bool {
        self.documents.contains(NAME).unwrap_or(true)
    }

    pub(crate) fn forget(&self) -> io::Result<()> {
        Ok(self.documents.clear()?)
    }

    pub(crate) fn folder(&self) -> String {
        self.folder.display().to_string()
    }

    /// The name of its network and of the volume with the program.
    pub(crate) fn shared_name(&self) -> String {
        format!("muster-{}", self.id)
    }

    /// The id of a machine, which is also the container's name, so that the engine rejects a second container for the same token.
    pub(crate) fn machine(&self, name: &NodeName, token: &ClientToken) -> MachineId {
        let cluster = self.id.rsplit_once('-').map_or(self.id.as_str(), |(cluster, _)| cluster);
        MachineId::new(format!("{cluster}-{name}-{}", short_hash(&[&self.id, token.as_str()])))
    }
}

/// The id of a scope; always the same for the same user, machine and folder.
pub fn id(cluster: &str, folder: &Path) -> String {
    let machine = fs_err::read_to_string("/etc/machine-id").unwrap_or_default();
    let user = nix::unistd::geteuid().to_string();
    format!("{cluster}-{}", short_hash(&[machine.trim(), &user, &folder.display().to_string()]))
}

/// Eight hexadecimal digits.
pub(crate) fn short_hash(parts: &[&str]) -> String {
    hex::encode(&digest(&SHA256, parts.join("\0").as_bytes()).as_ref()[..4])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_engine_is_remembered_until_all_is_gone() {
        let documents = Documents::in_memory();
        let scope = Scope::open("demo", Path::new("/here"), documents.clone()).unwrap();
        assert!(scope.id.starts_with("demo-") && scope.engine.is_none() && !scope.is_remembered());
        let host = Host::Unix("/run/x.sock".into());
        scope.remember(&host).unwrap();
        scope.remember(&Host::Unix("/run/other.sock".into())).unwrap();
        let again = Scope::open("demo", Path::new("/moved"), documents.clone()).unwrap();
        assert_eq!((again.id.as_str(), again.engine.as_ref()), (scope.id.as_str(), Some(&host)));
        let machine = |token: &str| scope.machine(&NodeName::new("web-1").unwrap(), &ClientToken::new(token));
        assert!(machine("a").as_str().starts_with("demo-web-1-") && machine("a") != machine("b"));
        again.forget().unwrap();
        again.forget().unwrap();
        assert!(documents.is_empty().unwrap());
    }
}
