//! Records where the cluster file of a saved plan is, and finds it in another checkout.

use std::io;
use std::path::{Component, Path, PathBuf};

use muster_app::paths::plain;
use muster_files::Reach;
use serde::{Deserialize, Serialize};

/// All paths are those of the user's machine, also if a controller has made the plan.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Place {
    /// The absolute path of the cluster file.
    pub(super) file: PathBuf,
    /// The absolute path of `--node-definitions`.
    pub(super) nodes: Option<PathBuf>,
    /// The cluster file as seen from the folder in which the plan was made. Format 1 lacks this and the next one.
    #[serde(default)]
    file_from_folder: Option<PathBuf>,
    /// The cluster file as seen from the folder of the plan.
    #[serde(default)]
    file_from_plan: Option<PathBuf>,
}

impl Place {
    pub fn new(file: &Path, plan: &Path, nodes: Option<&Path>, reach: Option<&Reach>) -> io::Result<Self> {
        let of_user = |path: &Path| -> io::Result<PathBuf> {
            let path = plain(&std::path::absolute(path)?);
            let uploaded = reach.and_then(|reach| path.strip_prefix(&reach.root).ok());
            Ok(Path::new("/").join(uploaded.unwrap_or(&path)))
        };

        let file = of_user(file)?;
        Ok(Self {
            nodes: nodes.map(of_user).transpose()?,
            file_from_folder: Some(relative(&file, &of_user(Path::new("."))?)),
            file_from_plan: Some(relative(&file, folder_of(&of_user(plan)?))),
            file,
        })
    }

    /// Where the cluster file may be if the plan is at this path now, in the order of preference.
    pub(super) fn candidates(&self, plan: &Path) -> Vec<PathBuf> {
        let beside_plan = self.file_from_plan.as_ref().map(|file| folder_of(plan).join(file));
        let mut all: Vec<PathBuf> = self.file_from_folder.iter().cloned().chain(beside_plan).collect();
        all.push(self.file.clone());
        all.dedup();
        all
    }

    /// The node definitions move with the cluster file, if they are in that checkout too.
    pub(super) fn move_to(&mut self, file: PathBuf) {
        let moved = self.nodes.as_ref().map(|nodes| folder_of(&file).join(relative(nodes, folder_of(&self.file))));
        self.nodes = moved.filter(|nodes| nodes.exists()).or(self.nodes.take());
        self.file = file;
    }
}

fn folder_of(file: &Path) -> &Path {
    file.parent().unwrap_or(file)
}

/// Both paths are absolute, and have no `..`.
fn relative(path: &Path, folder: &Path) -> PathBuf {
    let shared = path.components().zip(folder.components()).take_while(|(one, other)| one == other).count();
    let upwards = folder.components().skip(shared).map(|_| Component::ParentDir);
    upwards.chain(path.components().skip(shared)).collect()
}
