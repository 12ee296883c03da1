//! Creates and removes ad-hoc clusters: existing hosts, each a group of its own with its settings as tags.

use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use serde_json::{Map, Value, json};

use crate::cluster::Cluster;

/// `defaults`: the user, and the folders for Sirikata, for work and for scratch files.
pub(crate) fn create(cluster: &Cluster<'_>, defaults: [&str; 4], hosts: &[&str]) -> Result<ExitStatus, Failure> {
    let mut groups = Map::new();
    for (index, host) in hosts.iter().enumerate() {
        let wrong = |why: &str| {
            Failure::usage(format!("the node `{host}` {why}"), r#"write a host name, or { "dns_name": "HOST" }"#)
        };
        let given = if host.trim_start().starts_with('{') {
            serde_json::from_str(host).ok()
        } else {
            Some(json!({"dns_name": host}))
        };
        let mut tags: Value = given.ok_or_else(|| wrong("is not valid JSON"))?;
        let name = tags["dns_name"].as_str().ok_or_else(|| wrong("has no `dns_name`"))?.to_owned();
        let label = if name.parse::<std::net::IpAddr>().is_ok() {
            name.as_str()
        } else {
            name.split('.').next().unwrap_or_default()
        };
        let keys = ["username", "sirikata_path", "default_working_path", "workspace_path"];
        for (key, default) in keys.into_iter().zip(defaults).chain([("id", label)]) {
            tags[key] = tags[key].as_str().unwrap_or(default).into();
        }
        if let Some(all) = tags["capabilities"].as_array() {
            tags["capabilities"] = all.iter().filter_map(Value::as_str).collect::<Vec<_>>().join(",").into();
        }
        tags["index"] = index.to_string().into();
        let [id, user] = ["id", "username"].map(|key| tags[key].as_str().unwrap_or_default().to_owned());
        let group = json!({"hosts": [format!("{user}@{name}")], "tags": tags});
        if groups.insert(id.replace(['.', '_', ':'], "-"), group).is_some() {
            return Err(wrong("has the id of another one"));
        }
    }
    let file = cluster.file()?;
    fs_err::write(&file, format!("{:#}\n", json!({"cluster": cluster.0, "groups": groups})))?;
    cluster.run(&["up", &file])
}

pub(crate) fn destroy(cluster: &Cluster<'_>) -> Result<ExitStatus, Failure> {
    let (file, status) = (cluster.file()?, cluster.run(&["down", "--yes"])?);
    if status == ExitStatus::DONE {
        // The cluster may have been created in another folder.
        fs_err::remove_file(file).ok();
    }
    Ok(status)
}
