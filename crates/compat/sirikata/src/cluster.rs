//! Runs commands of `muster` for one cluster, and describes its nodes as sirikata-cluster does.

use std::io::IsTerminal as _;
use std::os::unix::process::CommandExt as _;
use std::process::{Command, Stdio};

use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use serde_json::{Value, json};

/// A cluster, by its name.
pub(crate) struct Cluster<'a>(pub(crate) &'a str);

impl Cluster<'_> {
    fn command(&self, words: &[&str]) -> Command {
        let mut command = Command::new("/proc/self/exe");
        command.arg0("muster").arg(format!("--cluster={}", self.0)).args(words);
        command
    }

    pub(crate) fn run(&self, words: &[&str]) -> Result<ExitStatus, Failure> {
        let code = self.command(words).status()?.code();
        Ok(code.and_then(|code| u8::try_from(code).ok()).map_or(ExitStatus::FAILED, ExitStatus))
    }

    /// Where the original keeps its own description. JSON is YAML, so this is a cluster file.
    pub(crate) fn file(&self) -> Result<String, Failure> {
        if self.0.contains('/') {
            return Err(Failure::usage(
                format!("`{}` is not a name of a cluster", self.0),
                "use letters, digits and `-`",
            ));
        }
        Ok(format!(".cluster-config-{}.yaml", self.0))
    }

    /// A list in what a command prints with `--json`.
    pub(crate) fn document(&self, words: &[&str], list: &str) -> Result<Vec<Value>, Failure> {
        let output = self.command(words).arg("--json").stderr(Stdio::inherit()).output()?;
        let document: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
        document[list].as_array().cloned().ok_or_else(|| {
            let reason = document["error"]["message"].as_str().unwrap_or("the command has failed");
            let hint = document["error"]["hint"].as_str().unwrap_or_default();
            Failure::new(format!("cannot list the {list} of {}: {reason}", self.0), hint, ExitStatus::FAILED)
        })
    }

    /// The tags of each node, with `node`, `id` and `ip`; in the order of `adhoc create`.
    pub(crate) fn nodes(&self) -> Result<Vec<Value>, Failure> {
        let members = self.document(&["gossip", "members"], "members")?;
        let describe = |member: &Value| {
            let ip = member["address"].as_str().map(|address| address.rsplit_once(':').map_or(address, |(ip, _)| ip));
            let mut node = json!({"node": member["name"], "id": member["name"], "ip": ip});
            for (tag, value) in member["tags"].as_object().into_iter().flatten() {
                node[tag] = value.clone();
            }
            node
        };
        let mut nodes: Vec<Value> = members.iter().map(describe).collect();
        let number = |text: &Value| text.as_str().and_then(|text| text.rsplit('-').next()?.parse::<usize>().ok());
        nodes.sort_by_key(|node| (number(&node["index"]), number(&node["node"])));
        if nodes.iter().any(|node| node["dns_name"].is_null()) {
            self.add_machines(&mut nodes)?;
        }
        Ok(nodes)
    }

    /// Adds the id and the public address of machines that a provider has created.
    fn add_machines(&self, nodes: &mut [Value]) -> Result<(), Failure> {
        for machine in self.document(&["status"], "nodes")? {
            let found = nodes.iter_mut().find(|node| node["node"] == machine["name"] && node["dns_name"].is_null());
            let Some((node, public)) = found.zip(machine["addresses"].as_array().and_then(|all| all.last())) else {
                continue;
            };
            (node["instance"], node["private_ip"]) = (machine["id"].clone(), node["ip"].clone());
            for key in ["ip", "hostname", "dns_name"] {
                node[key] = public.clone();
            }
        }
        Ok(())
    }

    pub(crate) fn node(&self, wanted: &str) -> Result<Value, Failure> {
        let mut nodes = self.nodes()?;
        let named = nodes.iter().position(|node| {
            ["id", "node", "dns_name", "ip", "private_ip", "instance"].iter().any(|key| node[*key] == wanted)
        });
        let place = named.or(wanted.parse().ok()).filter(|place| *place < nodes.len());
        let unknown =
            || Failure::usage(format!("cluster {} has no node `{wanted}`", self.0), "`members info` lists them");
        Ok(nodes.swap_remove(place.ok_or_else(unknown)?))
    }

    /// Paths begin with `local:` or `remote:`; the node may be `all`.
    pub(crate) fn copy(&self, node: &str, paths: [&str; 2]) -> Result<ExitStatus, Failure> {
        let found = self.node(if node == "all" { "0" } else { node })?;
        let nodes = if node == "all" { "*" } else { found["node"].as_str().unwrap_or_default() };
        let home = found["default_working_path"].as_str().unwrap_or("~");
        let [source, target] = paths.map(|path| match path.strip_prefix("remote:") {
            Some(path) if path.starts_with('/') => format!("{nodes}:{path}"),
            Some(path) => format!("{nodes}:{home}/{}", path.trim_start_matches(['~', '/'])),
            None => path.strip_prefix("local:").unwrap_or(path).to_owned(),
        });
        self.run(&["copy", "--", &source, &target])
    }

    /// Continues after a failure, and returns its status.
    pub(crate) fn remove_services(&self) -> Result<ExitStatus, Failure> {
        let services = self.document(&["service", "ls"], "services")?;
        let mut names = services.iter().filter_map(|service| service["name"].as_str());
        names.try_fold(ExitStatus::DONE, |worst, name| {
            self.run(&["service", "rm", name]).map(|status| if status == ExitStatus::DONE { worst } else { status })
        })
    }

    /// Runs the words as a shell command, as `ssh` does, or opens a shell.
    pub(crate) fn ssh(&self, node: &Value, words: &[&str]) -> Result<ExitStatus, Failure> {
        let (name, user) = (node["node"].as_str().unwrap_or_default(), node["username"].as_str().unwrap_or("root"));
        if words.is_empty() && !std::io::stdin().is_terminal() {
            return self.run(&["exec", name, "--user", user, "--", "/bin/sh"]);
        }
        if words.is_empty() {
            return self.run(&["shell", name, "--user", user]);
        }
        self.run(&["exec", name, "--user", user, "--", "/bin/sh", "-c", &words.join(" ")])
    }
}
