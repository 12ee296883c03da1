//! Maintains the cluster's security group: all traffic between its nodes, and ssh and the agent's port from outside.

use muster_api::AGENT_PORT;
use serde_json::{Value, json};

use crate::api::{Api, ApiError, Service};
use crate::project::Project;
use crate::resources::{self, Item, Kind, Label};

/// The description of our rules. Rules that people have added are left alone.
const OURS: &str = "muster";
const POSTS_MAX: u32 = 3;

async fn find(api: &Api, scope: &str) -> Result<Option<Item>, ApiError> {
    let groups = resources::list(api, &[Kind::SecurityGroup], Some(&label(scope))).await?;
    // A very late request may have created a second group, which never gets rules.
    Ok(groups.into_iter().max_by_key(|group| (group.security_group_rules.len(), group.id.clone())))
}

/// Creates the group and its rules as far as they are missing. Returns its id.
pub(crate) async fn ensure(project: &Project, scope: &str, allow_from: &[String]) -> Result<String, ApiError> {
    let api = &project.api;
    project.await_request(&label(scope)).await?;
    let group = match find(api, scope).await? {
        Some(group) => group,
        None => project.create(Kind::SecurityGroup, &label(scope), json!({})).await?,
    };
    add_rules(api, &group, allow_from).await?;
    Ok(group.id)
}

/// Makes an existing group accept exactly these networks.
pub(crate) async fn update(api: &Api, scope: &str, allow_from: &[String]) -> Result<(), ApiError> {
    let Some(group) = find(api, scope).await? else { return Ok(()) };
    add_rules(api, &group, allow_from).await?;
    let wanted = rules(&group.id, allow_from);
    let is_outdated = |rule: &&Value| rule["description"] == OURS && !wanted.iter().any(|wanted| matches(rule, wanted));
    let outdated: Vec<&str> =
        group.security_group_rules.iter().filter(is_outdated).filter_map(|rule| rule["id"].as_str()).collect();
    for id in outdated {
        api.call(Service::Neutron, "delete a security group rule", &["security-group-rules", id]).delete().await?;
    }
    Ok(())
}

fn label(scope: &str) -> Label {
    Label { scope: scope.to_owned(), ..Label::default() }
}

fn rules(group: &str, allow_from: &[String]) -> Vec<Value> {
    let between_nodes = ["IPv4", "IPv6"].map(|family| json!({ "ethertype": family, "remote_group_id": group }));
    let from_outside = allow_from.iter().flat_map(|network| {
        [22, AGENT_PORT].map(|port| {
            json!({
                "ethertype": if network.contains(':') { "IPv6" } else { "IPv4" },
                "remote_ip_prefix": network,
                "protocol": "tcp",
                "port_range_min": port,
                "port_range_max": port,
            })
        })
    });
    between_nodes.into_iter().chain(from_outside).collect()
}

fn matches(rule: &Value, wanted: &Value) -> bool {
    rule["direction"] == "ingress" && wanted.as_object().into_iter().flatten().all(|(key, value)| rule[key] == *value)
}

async fn add_rules(api: &Api, group: &Item, allow_from: &[String]) -> Result<(), ApiError> {
    for mut rule in rules(&group.id, allow_from) {
        if group.security_group_rules.iter().any(|existing| matches(existing, &rule)) {
            continue;
        }
        rule["security_group_id"] = group.id.clone().into();
        rule["direction"] = "ingress".into();
        rule["description"] = OURS.into();
        let call = api.call(Service::Neutron, "add a security group rule", &["security-group-rules"]);
        let call = call.post(json!({ "security_group_rule": rule }));
        // Neutron refuses a duplicate with 409, so the request can be repeated. An exceeded quota is a permanent 409.
        for attempt in 1.. {
            match call.send().await {
                Err(error) if error.is_uncertain && attempt < POSTS_MAX => {}
                Err(error) if error.code != Some(409) || !error.is_temporary() => return Err(error),
                _ => break,
            }
        }
    }
    Ok(())
}
