//! Translates the commands of Flock into those of `muster`, and converts its files.

pub mod import;
mod network;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use muster_app::error::Failure;
use muster_inventory::Surroundings;
use muster_types::NodeName;
use serde_json::json;

const COMMANDS: [&str; 6] = ["ping", "play", "command", "reboot", "bootlog", "ssh"];
/// Flock's playbooks that the recipe `baseline` replaces.
const BASELINE: [&str; 3] = ["bootstrap", "secure", "ground"];

/// A command line of Flock.
#[derive(Debug)]
pub struct Invocation<'a> {
    command: &'a str,
    /// `None`: root.
    user: Option<&'a str>,
    pattern: &'a str,
    arguments: &'a [String],
}

impl<'a> Invocation<'a> {
    pub fn parse(words: &'a [String]) -> Result<Self, Failure> {
        let hint =
            format!("write one of {}, and then the hosts, as in `muster flock ping @@core`", COMMANDS.join(", "));
        if let Some(command) = words.first().filter(|command| !COMMANDS.contains(&command.as_str())) {
            let instead =
                "Muster makes the keys of a cluster itself; write its file with `muster init` or `muster import flock`";
            let hint = if command == "init" { instead.to_owned() } else { hint };
            return Err(Failure::usage(format!("Flock's command `{command}` is not supported"), hint));
        }
        let [command, hosts, arguments @ ..] = words else { return Err(Failure::usage("the hosts are missing", hint)) };
        if matches!(command.as_str(), "play" | "command") && arguments.is_empty() {
            return Err(Failure::usage(format!("`{command}` needs something to run"), "write it after the hosts"));
        }
        let (user, rest) = hosts.split_at(hosts.find(['@', '%']).unwrap_or(0));
        // `@@` is for sudo, and `%` for sudo with a password.
        let is_root = user == "root" || !rest.starts_with('@') || rest.starts_with("@@") || rest.starts_with("@%");
        let user = (!is_root).then_some(if user.is_empty() { "sysop" } else { user });
        Ok(Self { command, user, pattern: rest.trim_start_matches(['@', '%']), arguments })
    }

    /// The arguments for `muster`. `nodes`: each with its groups.
    pub fn translate(&self, nodes: &[(NodeName, Vec<String>)]) -> Result<Vec<String>, Failure> {
        let nodes = self.select(nodes)?;
        let user = self.user.map(|user| format!("--user={user}"));
        let (line, playbook) = (self.arguments.join(" "), self.playbook()?);
        let words = match self.command {
            "ping" => vec!["exec", &nodes, "--no-stdin", "--", "echo", "pong"],
            "command" => ["exec", &nodes, "--no-stdin"]
                .into_iter()
                .chain(user.as_deref())
                .chain(["--", "sh", "-c", &line])
                .collect(),
            "ssh" => ["shell", &nodes].into_iter().chain(user.as_deref()).collect(),
            "reboot" => vec!["node", "reboot", &nodes],
            "bootlog" => vec!["logs", &nodes, "--journal", "--boot"],
            _ => {
                let options = self.arguments[1..].iter().map(String::as_str);
                ["play", &nodes, &playbook, "--"].into_iter().chain(user.as_deref()).chain(options).collect()
            }
        };
        let rest = self.arguments.iter().filter(|_| matches!(self.command, "reboot" | "bootlog" | "ssh"));
        Ok(words.into_iter().map(str::to_owned).chain(rest.cloned()).collect())
    }

    /// Empty for other commands.
    fn playbook(&self) -> Result<String, Failure> {
        let Some(name) = self.arguments.first().filter(|_| self.command == "play") else { return Ok(String::new()) };
        [format!("{name}.yml"), name.clone()].into_iter().find(|path| Path::new(path).is_file()).ok_or_else(|| {
            let hint = if BASELINE.contains(&name.as_str()) {
                "the recipe `baseline` does this: add it to `recipe` of the groups, and run `muster up`"
            } else {
                "name it relative to the current folder"
            };
            Failure::usage(format!("there is no playbook {name}.yml"), hint)
        })
    }

    /// A node set.
    fn select(&self, nodes: &[(NodeName, Vec<String>)]) -> Result<String, Failure> {
        let mut groups: BTreeMap<String, Vec<&str>> = BTreeMap::new();
        for (node, own) in nodes {
            // Flock's hosts have two digits.
            let padded = node.index().filter(|index| *index < 10).map(|index| format!("{}-{index:02}", node.group()));
            let is_taken =
                |name: &String| nodes.iter().any(|(other, groups)| other.as_str() == name || groups.contains(name));
            for group in own.iter().cloned().chain(padded.filter(|name| !is_taken(name))) {
                groups.entry(group).or_default().push(node.as_str());
            }
        }
        let listing = groups.iter().map(|(name, hosts)| (name.as_str(), json!({ "hosts": hosts })));
        let listing: BTreeMap<_, _> = listing.chain([("_meta", json!({ "hostvars": {} }))]).collect();
        let inventory = muster_inventory::read_listing("the cluster", &json!(listing).to_string());
        let hosts = inventory.map_err(|error| error.to_string()).and_then(|it| it.hosts(self.pattern, Arc::new(Plain)));
        let names: Vec<String> = hosts.iter().flatten().map(|host| host.name.clone()).collect();
        if self.pattern.is_empty() || names.is_empty() {
            let message = hosts.err().unwrap_or_else(|| format!("no node matches `{}`", self.pattern));
            return Err(Failure::usage(message, "`muster node inventory` lists the groups and nodes"));
        }
        Ok(names.join(","))
    }
}

/// For inventories without templates and encrypted values.
#[derive(Debug)]
struct Plain;

const UNSUPPORTED: &str = "this cannot be converted; name the file as `hosts: { inventory: FILE }` in a cluster file";

impl Surroundings for Plain {
    fn folder(&self) -> Result<String, String> {
        Err(UNSUPPORTED.to_owned())
    }

    fn environment_variable(&self, _name: &str) -> Result<String, String> {
        Err(UNSUPPORTED.to_owned())
    }

    fn decrypt(&self, _text: &str) -> Result<String, String> {
        Err(UNSUPPORTED.to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn translated(line: &str) -> String {
        let nodes = [
            ("core-1", "core"),
            ("core-2", "core db"),
            ("compute-1", "compute cn-07"),
            ("gpu-01", "gpu"),
            ("gate", "gate"),
        ];
        let nodes = nodes.map(|(node, groups)| (node.parse().unwrap(), groups.split(' ').map(str::to_owned).collect()));
        let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
        Invocation::parse(&words)
            .and_then(|it| it.translate(&nodes))
            .map_or_else(|it| it.message(), |words| words.join(" "))
    }

    #[test]
    fn host_expressions_select_nodes_and_the_user() {
        for (line, expected) in [
            ("ping root@core-01", "exec core-1 --no-stdin -- echo pong"),
            ("command @@core uptime -p", "exec core-1,core-2 --no-stdin -- sh -c uptime -p"),
            ("command @core:!db id", "exec core-1 --no-stdin --user=sysop -- sh -c id"),
            ("ssh alice@cn-07", "shell compute-1 --user=alice"),
            ("reboot %db --batch 1", "node reboot core-2 --batch 1"),
            ("bootlog alice@@cn*", "logs compute-1 --journal --boot"),
            ("play @@db Cargo.toml -e a=b", "play core-2 Cargo.toml -- -e a=b"),
            ("play @@core secure", "there is no playbook secure.yml"),
            ("init", "Flock's command `init` is not supported"),
            ("ssh @@gpu-01", "shell gpu-01"),
            ("ssh @@gate", "shell gate"),
        ] {
            assert_eq!(translated(line), expected);
        }
        for line in ["reboot @@", "reboot @@cor", "reboot", "init x"] {
            assert!(!translated(line).starts_with("node"), "{line}");
        }
    }
}
