//! Maintains the cluster's security group, which allows all traffic between its nodes, and ssh and the agent's port from outside;
//! and the groups for the setting `open`.

use std::collections::BTreeSet;

use muster_api::AGENT_PORT;
use muster_cloud::OpenPorts;
use muster_provider::{FirewallRule, SecurityGroup};
use serde_json::{Value, json};

use crate::api::{Api, ApiError, Service};
use crate::project::Project;
use crate::resources::{self, Item, Kind, Label};

/// The description of our rules. Rules that people have added are left alone.
const OURS: &str = "muster";
const POSTS_MAX: u32 = 3;

type Rules = BTreeSet<FirewallRule>;

async fn find(api: &Api, label: &Label) -> Result<Option<Item>, ApiError> {
    let groups = resources::list(api, &[Kind::SecurityGroup], Some(label)).await?;
    // A very late request may have created a second group, which never gets rules.
    Ok(groups.into_iter().max_by_key(|group| (group.security_group_rules.len(), group.id.clone())))
}

/// Creates the group and its rules as far as they are missing. Returns its id.
pub(crate) async fn ensure(project: &Project, label: &Label, wanted: &Rules) -> Result<String, ApiError> {
    let api = &project.api;
    project.await_request(label).await?;
    let group = match find(api, label).await? {
        Some(group) => group,
        None => project.create(Kind::SecurityGroup, label, json!({})).await?,
    };
    for rule in wanted.iter().filter(|rule| !has_rule(&group, rule)) {
        add_rule(api, &group.id, rule).await?;
    }
    Ok(group.id)
}

/// The group as it is before it was created.
pub(crate) fn missing(wanted: Rules) -> SecurityGroup {
    SecurityGroup { name: "nodes".to_owned(), id: None, present: BTreeSet::new(), wanted }
}

/// Compares the existing group with one that has exactly these rules.
pub(crate) async fn observe(api: &Api, scope: &str, wanted: &Rules) -> Result<Option<SecurityGroup>, ApiError> {
    Ok(find(api, &label(scope)).await?.map(|found| compare(found, missing(wanted.clone()))))
}

/// The groups for open ports that exist. Those that are not among the `wanted` are to have no rules.
pub(crate) async fn observe_open(api: &Api, scope: &str, wanted: &[OpenPorts]) -> Result<Vec<SecurityGroup>, ApiError> {
    let mut groups = Vec::new();
    for found in resources::of_scope(api, &[Kind::SecurityGroup], scope).await? {
        let Some(name) = found.label().map(|label| label.token).filter(|name| name.starts_with(OpenPorts::PREFIX))
        else {
            continue;
        };
        let rules = wanted.iter().find(|open| open.name().as_ref() == Some(&name)).map(|open| open.0.clone());
        groups.push(compare(found, SecurityGroup { name, ..missing(rules.unwrap_or_default()) }));
    }
    groups.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(groups)
}

fn compare(found: Item, group: SecurityGroup) -> SecurityGroup {
    let own = found.security_group_rules.iter().filter(|rule| rule["description"] == OURS).filter_map(|rule| {
        let port = rule["port_range_min"].as_u64()?.try_into().ok()?;
        Some(FirewallRule {
            is_udp: rule["protocol"] == "udp",
            ..FirewallRule::tcp(rule["remote_ip_prefix"].as_str()?, port)
        })
    });
    let present = own.chain(group.wanted.iter().cloned()).filter(|rule| has_rule(&found, rule)).collect();
    SecurityGroup { id: Some(found.id), present, ..group }
}

pub(crate) async fn remove_rule(api: &Api, scope: &str, group: &str, rule: &FirewallRule) -> Result<(), ApiError> {
    let groups = resources::of_scope(api, &[Kind::SecurityGroup], scope).await?;
    let Some(group) = groups.into_iter().find(|found| found.id == group) else { return Ok(()) };
    let meant = neutron_rules(&group.id, rule);
    let is_meant = |rule: &&Value| rule["description"] == OURS && meant.iter().any(|meant| matches(rule, meant));
    let ids: Vec<&str> =
        group.security_group_rules.iter().filter(is_meant).filter_map(|rule| rule["id"].as_str()).collect();
    for id in ids {
        api.call(Service::Neutron, "delete a security group rule", &["security-group-rules", id]).delete().await?;
    }
    Ok(())
}

pub(crate) fn label(scope: &str) -> Label {
    Label { scope: scope.to_owned(), ..Label::default() }
}

/// `None` without rules.
pub(crate) fn label_for(scope: &str, open: &OpenPorts) -> Option<Label> {
    let name = open.name()?;
    Some(Label { scope: scope.to_owned(), node: name.clone(), token: name })
}

pub(crate) fn rules(allow_from: &[String], hub_port: Option<u16>) -> Rules {
    let access = |from: &String| [22, AGENT_PORT].map(|port| FirewallRule::tcp(from, port));
    let others = hub_port.into_iter().flat_map(FirewallRule::of_hub).chain([FirewallRule::all_traffic(None)]);
    allow_from.iter().flat_map(access).chain(others).collect()
}

/// Neutron needs one rule for each address family.
fn neutron_rules(group: &str, rule: &FirewallRule) -> Vec<Value> {
    let Some(network) = &rule.from else {
        return ["IPv4", "IPv6"].map(|family| json!({ "ethertype": family, "remote_group_id": group })).into();
    };
    vec![json!({
        "ethertype": if network.contains(':') { "IPv6" } else { "IPv4" },
        "remote_ip_prefix": network,
        "protocol": rule.protocol(),
        "port_range_min": rule.port,
        "port_range_max": rule.port,
    })]
}

fn has_rule(group: &Item, rule: &FirewallRule) -> bool {
    let exists = |wanted: &Value| group.security_group_rules.iter().any(|existing| matches(existing, wanted));
    neutron_rules(&group.id, rule).iter().all(exists)
}

fn matches(rule: &Value, wanted: &Value) -> bool {
    rule["direction"] == "ingress" && wanted.as_object().into_iter().flatten().all(|(key, value)| rule[key] == *value)
}

pub(crate) async fn add_rule(api: &Api, group: &str, rule: &FirewallRule) -> Result<(), ApiError> {
    for mut rule in neutron_rules(group, rule) {
        rule["security_group_id"] = group.into();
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
