//! Defines what the node stores about its data. Pure.

use std::collections::BTreeSet;
use std::path::Path;

use muster_api::Origins;
use muster_api::data::LastingData;
use muster_types::{DataIdentity, PlaceIdentity};
use serde::{Deserialize, Serialize};

use super::place::Place;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Record {
    pub(super) declared: Vec<LastingData>,
    /// Where the document mounts disks. Those below a path of data are places of their own.
    pub(super) disks: BTreeSet<String>,
    pub(super) identity: DataIdentity,
    /// Whether a configuration with data has succeeded on this installation.
    pub(super) is_complete: bool,
}

impl Record {
    pub(super) fn places(&self) -> Vec<Place> {
        self.declared.iter().flat_map(|data| self.places_of(data)).collect()
    }

    pub(super) fn places_of(&self, data: &LastingData) -> Vec<Place> {
        let below = self.disks.iter().filter(|disk| data.paths.iter().any(|path| Path::new(disk).starts_with(path)));
        let paths: BTreeSet<&String> = data.paths.iter().chain(below).collect();
        let place = |path: &String| Place {
            key: data.key.clone(),
            path: path.clone(),
            recorded: self.identity.of_path(path).cloned(),
            needs_folder: data.needs_folder,
        };
        paths.into_iter().map(place).collect()
    }

    /// Keeps the identities of the paths that stay, and takes those of others from the owner.
    pub(super) fn declare(&mut self, origins: &Origins, disks: BTreeSet<String>) {
        if origins.data.is_empty() {
            *self = Self::default();
            return;
        }
        self.declared.clone_from(&origins.data);
        self.disks = disks;

        let of_owner = origins.data_identity.clone().unwrap_or_default();
        let places = self.places();
        let without_paths = self.declared.iter().filter(|data| data.paths.is_empty());
        self.identity.places = without_paths.map(|data| (data.key.clone(), [].into())).collect();
        for place in places {
            if let Some(identity) = place.recorded.as_ref().or_else(|| of_owner.of_path(&place.path)) {
                self.set(&place, identity.clone());
            }
        }
        if !self.is_complete {
            self.identity.users = of_owner.users;
            self.identity.groups = of_owner.groups;
        }
    }

    pub(super) fn set(&mut self, place: &Place, identity: PlaceIdentity) {
        if self.declared.iter().any(|data| data.key == place.key) {
            self.identity.places.entry(place.key.clone()).or_default().insert(place.path.clone(), identity);
        }
    }
}
