//! Creates each request from the fields that it needs. The other fields get the defaults of the API, and can be assigned afterwards.

use std::collections::BTreeMap;

use muster_types::{ClusterName, GroupName};

use crate::request::{
    AddService, Apply, CancelTransfers, ChangeNodes, ChangeService, ChangeVolume, CopyFiles, Down, Exec, Extend,
    FindUnmanaged, History, NodeAction, Plan, PlanDown, PlanRollback, RemoveVpnPeer, RevokeCertificates, Rollback,
    Scale, ServiceAction, Source, Start, Stop, Up, VolumeAction,
};

impl Plan {
    pub fn new(source: Source) -> Self {
        Self { source, diff: false }
    }
}

impl Up {
    pub fn new(source: Source) -> Self {
        Self { source, batch: None, apply: Apply::default() }
    }
}

impl History {
    pub fn new(cluster: ClusterName) -> Self {
        Self { cluster, version: None, diff: false, from: None }
    }
}

impl FindUnmanaged {
    pub fn new(cluster: ClusterName) -> Self {
        Self { cluster, entry: None }
    }
}

impl Rollback {
    pub fn new(cluster: ClusterName) -> Self {
        Self { cluster, version: None, limit: None, batch: None, apply: Apply::default() }
    }
}

impl PlanRollback {
    pub fn new(cluster: ClusterName) -> Self {
        Self { cluster, version: None, limit: None }
    }
}

impl Scale {
    pub fn new(cluster: ClusterName, groups: impl IntoIterator<Item = (GroupName, u32)>) -> Self {
        Self { cluster, groups: groups.into_iter().collect(), remove: None, apply: Apply::default() }
    }
}

impl Start {
    pub fn new(cluster: ClusterName) -> Self {
        Self { cluster, apply: Apply::default() }
    }
}

impl Stop {
    pub fn new(cluster: ClusterName) -> Self {
        Self { cluster, drain_timeout: None, no_drain: false }
    }
}

impl Down {
    pub fn new(cluster: ClusterName) -> Self {
        Self { cluster, keep_files: false, give_up: false, delete_backups: false }
    }
}

impl PlanDown {
    pub fn new(cluster: ClusterName) -> Self {
        Self { cluster, keep_files: false }
    }
}

impl Extend {
    pub fn new(cluster: ClusterName, by: &str) -> Self {
        Self { cluster, by: by.to_owned() }
    }
}

impl ChangeNodes {
    pub fn new(cluster: ClusterName, action: NodeAction, nodes: &str) -> Self {
        Self { cluster, action, nodes: nodes.to_owned(), batch: None, apply: Apply::default() }
    }
}

impl Exec {
    pub fn new(cluster: ClusterName, nodes: &str, command: &[&str]) -> Self {
        Self {
            cluster,
            nodes: nodes.to_owned(),
            command: owned(command),
            input: None,
            timeout: None,
            user: None,
            cwd: None,
            parallel: None,
        }
    }
}

impl CopyFiles {
    pub fn new(sources: &[&str], target: &str) -> Self {
        Self {
            cluster: None,
            sources: owned(sources),
            target: target.to_owned(),
            delete: false,
            exclude: Vec::new(),
            dry_run: false,
            ignore_times: false,
            perms: false,
            bwlimit: None,
            parallel: None,
        }
    }
}

impl AddService {
    pub fn new(cluster: ClusterName, name: &str, command: &[&str]) -> Self {
        Self {
            cluster,
            name: name.to_owned(),
            command: owned(command),
            nodes: None,
            user: None,
            cwd: None,
            env: BTreeMap::new(),
            secret_env: BTreeMap::new(),
            pid_file: None,
            address: None,
            check_port: None,
            after: Vec::new(),
            with_service: None,
            apart: Vec::new(),
        }
    }
}

impl ChangeService {
    pub fn new(cluster: ClusterName, action: ServiceAction) -> Self {
        Self { cluster, action, name: None, nodes: None, already_off: false }
    }
}

impl ChangeVolume {
    pub fn new(cluster: ClusterName, action: VolumeAction) -> Self {
        Self {
            cluster,
            action,
            name: None,
            node: None,
            size: None,
            disks: Vec::new(),
            mount: None,
            allow_destroy: None,
            no_snapshot: false,
            dry_run: false,
        }
    }
}

impl RemoveVpnPeer {
    pub fn new(cluster: ClusterName, name: &str) -> Self {
        Self { cluster, name: name.to_owned() }
    }
}

impl RevokeCertificates {
    pub fn new(ca: &str, certificates: &[&str]) -> Self {
        Self { ca: ca.to_owned(), certificates: owned(certificates), reason: None }
    }
}

impl CancelTransfers {
    pub fn new(ids: &[&str]) -> Self {
        Self { ids: owned(ids) }
    }
}

fn owned(words: &[&str]) -> Vec<String> {
    words.iter().map(|word| (*word).to_owned()).collect()
}
