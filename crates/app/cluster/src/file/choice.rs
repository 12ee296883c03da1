//! Decides which cluster a command means, and tells the user if neither an argument nor the folder's file has said so.

use std::path::Path;

use muster_app::error::Failure;
use muster_app::paths;
use muster_store::Store;
use muster_types::ClusterName;

use crate::context::Context;

impl Context {
    /// Selects the cluster: the argument (a name or a cluster file), `-c`, the file of the current folder, or the only existing
    /// cluster.
    pub async fn choose(&self, store: &dyn Store, named: Option<&str>) -> Result<ClusterName, Failure> {
        let name = self.find(store, named).await?;
        if let Some(announcement) = &self.choosing.announcement
            && self.is_implied(named, &name)
        {
            let reason = if self.cluster.is_some() { "from MUSTER_CLUSTER" } else { "the only one" };
            announcement.call_once(|| self.reporter.notice(&format!("Cluster: {name} ({reason})")));
        }
        Ok(name)
    }

    /// Whether neither an argument nor the file of the current folder has chosen this cluster.
    pub fn is_implied(&self, named: Option<&str>, cluster: &ClusterName) -> bool {
        let is_argument = named.is_some() || self.cluster != self.choosing.inherited;
        let is_in_folder = || paths::default_file().is_some() && self.described(None).is_ok_and(|it| it == *cluster);
        !is_argument && !is_in_folder()
    }

    async fn find(&self, store: &dyn Store, named: Option<&str>) -> Result<ClusterName, Failure> {
        if let Some(name) = named.or(self.cluster.as_deref()) {
            if name.contains(['/', '.']) && Path::new(name).is_file() {
                return self.described(Some(Path::new(name)));
            }
            return name.parse().map_err(|error| Failure::usage(error, "`muster ls` lists the clusters"));
        }
        if paths::default_file().is_some() {
            return self.described(None);
        }
        let clusters = store.clusters().await?;
        match clusters.as_slice() {
            [one] => Ok(one.name.clone()),
            [] => Err(Failure::usage("there is no cluster", "create one: `muster up FILE`")),
            several => {
                let names: Vec<String> = several.iter().map(|cluster| cluster.name.to_string()).collect();
                let hint = format!("choose one with `-c NAME`: {}", names.join(", "));
                Err(Failure::usage("several clusters exist, and none was chosen", hint))
            }
        }
    }
}
