//! `muster file import flock`: converts the inventory, the networks and the boot server of Flock into a cluster file.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use muster_app::document::{VERSION, Version};
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_app::paths;
use muster_console::context::CommandContext;
use muster_doc::{Diagnostic, SourceMap, Span, codes};
use muster_inventory::{Files, Host};
use muster_types::{ClusterName, GroupName};
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::json;

use crate::Plain;
use crate::network::{BootServer, Networks};

const FILE_BYTES_MAX: u64 = 16 << 20;

/// Convert Flock's `hosts`, `networks.yml` and `space/hosts`. The hosts become existing machines, and the profile `baseline` replaces
/// the playbooks `bootstrap`, `secure` and `ground`
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  muster file import flock ~/flock\n  muster file import flock . --hosts hpc -o -")]
pub struct Args {
    /// Flock's folder
    #[arg(value_name = "DIR", default_value = ".")]
    from: PathBuf,
    /// The inventory, relative to that folder
    #[arg(long, value_name = "FILE", env = "ANSIBLE_HOSTS", default_value = "hosts")]
    hosts: String,
    /// The name of the cluster
    #[arg(long, value_name = "NAME", default_value = "flock")]
    name: ClusterName,
    /// The cluster file to write; `-` prints it
    #[arg(short, long, value_name = "FILE", default_value = paths::DEFAULT_FILE)]
    output: PathBuf,
}

/// The cluster file that was made from the files of Flock.
#[derive(Debug, Serialize, JsonSchema)]
pub struct FlockImport<'a> {
    version: Version,
    cluster: &'a ClusterName,
    /// The node of each host.
    nodes: BTreeMap<String, String>,
    text: &'a str,
    /// What was not converted.
    notes: &'a [String],
}

muster_app::documents! {
    /// Those whose types belong to this crate.
    pub const DOCUMENTS:
    "import-flock" => FlockImport<'_>,
}

/// A host with the groups of the inventory that it is in.
type Member = (Host, Vec<String>);

pub fn run(args: &Args, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let (folder, printer) = (Folder(std::path::absolute(&args.from)?), &context.printer);
    let mut notes = Vec::new();
    let groups = folder.groups(&args.hosts, &mut notes)?;
    let mut networks = folder.networks()?;
    let boot =
        folder.text("space/hosts")?.map(|text| BootServer::of(&text).map_err(|cause| bad("space/hosts", &cause)));
    notes.append(&mut networks.notes);
    for (host, _) in groups.values().flatten() {
        notes.extend(
            host.unsupported.iter().map(|setting| format!("`{}` of {} has no equivalent", setting.name, host.name)),
        );
    }
    let text = folder.cluster_file(&args.name, &groups, &networks, boot.transpose()?.as_ref())?;
    let is_shown = args.output == Path::new("-");
    if !is_shown && args.output.exists() {
        let message = format!("{} already exists; nothing was written", args.output.display());
        return Err(Failure::usage(message, "remove it, or choose another file with `-o FILE`"));
    } else if !is_shown {
        muster_stdx::write_atomic(&std::path::absolute(&args.output)?, text.as_bytes(), 0o600)?;
    }
    let named = groups.iter().flat_map(|(group, members)| {
        (1..).zip(members).map(move |(index, (host, _))| (host.name.clone(), format!("{group}-{index}")))
    });
    let nodes: BTreeMap<String, String> = named.collect();
    if !printer.is_text() {
        printer.json(&FlockImport { version: VERSION, cluster: &args.name, nodes, text: &text, notes: &notes })?;
        return Ok(ExitStatus::DONE);
    }
    for note in &notes {
        context.reporter.warning(&format!("not converted: {note}"));
    }
    if is_shown {
        printer.data(&text);
    } else {
        printer.line(&format!("wrote {}", args.output.display()));
        for (host, node) in &nodes {
            printer.line(&format!("{host} becomes the node {node}"));
        }
        printer.hint(&format!("`muster plan {}` shows what `muster up` would do", args.output.display()));
    }
    Ok(ExitStatus::DONE)
}

fn bad(file: &str, cause: &str) -> Failure {
    Failure::new(format!("{file}: {cause}"), "correct the file; nothing was written", ExitStatus::BAD_FILE)
}

/// The line of a duplicate key that has the same single value both times.
fn repeated_line<'a>(text: &'a str, found: &Diagnostic) -> Option<&'a str> {
    let line = |span: Span| Some(text.get(span.start..)?.split(['\n', '#']).next()?.trim());
    let (first, second) = (line(found.related.first()?.0)?, line(found.span?)?);
    let has_value = second.ends_with(char::is_alphanumeric);
    (found.code == codes::YAML_DUPLICATE_KEY && first == second && has_value).then_some(second)
}

struct Folder(PathBuf);

impl Files for Folder {
    fn read(&self, path: &str) -> Option<Vec<u8>> {
        let bytes = muster_stdx::read_at_most(fs_err::File::open(self.0.join(path)).ok()?, FILE_BYTES_MAX).ok()??;
        let text = muster_doc::decode(&bytes).map(|text| text.trim_start_matches('\u{feff}').as_bytes().to_vec());
        Some(text.unwrap_or(bytes))
    }

    fn list(&self, folder: &str) -> Option<Vec<String>> {
        let entries = fs_err::read_dir(self.0.join(folder)).ok()?.flatten();
        Some(entries.filter_map(|entry| entry.file_name().into_string().ok()).collect())
    }
}

impl Folder {
    /// `None` if the file does not exist.
    fn text(&self, name: &str) -> Result<Option<String>, Failure> {
        if !self.0.join(name).exists() {
            return Ok(None);
        }
        let bytes = self.read(name).ok_or_else(|| bad(name, "it cannot be read, or is larger than 16 MiB"))?;
        Ok(Some(muster_doc::decode(&bytes).ok_or_else(|| bad(name, "it is not UTF-8"))?.to_string()))
    }

    fn networks(&self) -> Result<Networks, Failure> {
        let Some(text) = self.text("networks.yml")? else { return Ok(Networks::default()) };
        let mut sources = SourceMap::default();
        let (tree, mut diagnostics) = muster_doc::parse(&mut sources, "networks.yml", &text);
        let repeated: Vec<&str> = diagnostics.iter().filter_map(|found| repeated_line(&text, found)).collect();
        diagnostics.retain(|found| repeated_line(&text, found).is_none());
        if diagnostics.iter().any(Diagnostic::is_error) {
            return Err(Failure::Rejected { sources, diagnostics });
        }

        let mut networks = tree.as_ref().map(Networks::of).unwrap_or_default();
        networks.notes.extend(repeated.iter().map(|line| format!("the second `{line}` of networks.yml")));
        Ok(networks)
    }

    /// A node has one group: the largest of its host's groups that not all hosts are in, or else one that is named after the host.
    fn groups(&self, file: &str, notes: &mut Vec<String>) -> Result<BTreeMap<GroupName, Vec<Member>>, Failure> {
        let inventory = muster_inventory::read(file, self).map_err(|error| {
            Failure::new(error, "name Flock's folder, and its inventory with `--hosts`", ExitStatus::BAD_FILE)
        })?;
        notes
            .extend(inventory.skipped.iter().map(|entry| format!("{}: {}; {}", entry.place, entry.message, entry.fix)));
        let hosts = |pattern: &str| inventory.hosts(pattern, Arc::new(Plain)).map_err(|cause| bad(file, &cause));
        let mut all = hosts("all")?;
        all.sort_by(|a, b| muster_types::natural_order(&a.name, &b.name));
        let variables = inventory.variable_names().into_iter().filter(|name| !name.starts_with("ansible_"));
        notes
            .extend(variables.map(|name| format!("the variable `{name}`; write it under `vars` of its host or group")));
        let names = inventory.group_names().filter(|name| !matches!(*name, "all" | "ungrouped"));
        let mut listed: Vec<(&str, Vec<Host>)> = names.map(|name| (name, hosts(name).unwrap_or_default())).collect();
        listed.sort_by_key(|(_, members)| (members.len() == all.len(), std::cmp::Reverse(members.len())));
        let mut groups: BTreeMap<GroupName, Vec<Member>> = BTreeMap::new();
        for host in all {
            let own = listed.iter().filter(|(_, members)| members.iter().any(|member| member.name == host.name));
            let own: Vec<String> = own.map(|(name, _)| (*name).to_owned()).collect();
            let stem = host
                .name
                .split('.')
                .next()
                .unwrap_or_default()
                .trim_end_matches(|it: char| it.is_ascii_digit() || it == '-');
            let valid = |name: &str| GroupName::new(name.to_lowercase().replace('_', "-")).ok();
            let group = own.iter().map(String::as_str).chain([stem, "hosts"]).find_map(valid);
            groups.entry(group.expect("`hosts` is a valid name")).or_default().push((host, own));
        }
        if groups.is_empty() {
            return Err(bad(file, "it lists no host"));
        }
        let mut renamed: BTreeMap<GroupName, Vec<Member>> = BTreeMap::new();
        for (group, members) in groups {
            renamed.entry(unambiguous(group, &members)).or_default().extend(members);
        }
        Ok(renamed)
    }

    fn cluster_file(
        &self,
        name: &ClusterName,
        groups: &BTreeMap<GroupName, Vec<Member>>,
        networks: &Networks,
        boot: Option<&BootServer>,
    ) -> Result<String, Failure> {
        let mut text = format!("cluster: {name}\n");
        let key = Some(self.0.join("keys/sysop")).filter(|path| path.exists());
        let system = networks.named.get("system").map(ToString::to_string);
        let ssh =
            [("user", Some(json!("sysop"))), ("key", key.map(|path| json!(path))), ("network", system.map(Into::into))];
        writeln!(text, "ssh: {}", mapping(ssh)).ok();
        if !networks.named.is_empty() {
            let named = networks.named.iter().map(|(name, subnet)| (name.as_str(), Some(json!(subnet.to_string()))));
            writeln!(text, "networks: {}", mapping(named)).ok();
        }
        if let Some(boot) = boot {
            let card = boot.interface().unwrap_or_else(|| format!("THE CARD WITH {}", boot.address));
            let gateway = boot.gateway.map(|gateway| json!(gateway));
            let metal = [
                ("interface", Some(json!(card))),
                ("subnet", Some(json!(boot.subnet.to_string()))),
                ("gateway", gateway),
            ];
            let advice = "# For blank machines, add this, and a group with `provider: metal` whose hosts have a `mac`:";
            writeln!(text, "{advice}\n# metal: {}", mapping(metal)).ok();
        }
        text.push_str("groups:\n");
        for (group, members) in groups {
            writeln!(text, "  {group}:\n    hosts:").ok();
            for (index, member) in (1..).zip(members) {
                writeln!(text, "      - {}", entry(member, group, index)).ok();
            }
        }
        text.push_str(
            "# `muster up --profile baseline` replaces `bootstrap`, `secure` and `ground`.\nprofiles:\n  baseline:\n",
        );
        let keys =
            self.text("keys/sysop.pub")?.map(|key| json!([{ "name": "sysop", "ssh_authorized_keys": [key.trim()] }]));
        let list = |items: &[String]| (!items.is_empty()).then(|| json!(items));
        let vars = [
            ("admins", keys),
            ("admin_from", list(&networks.operators)),
            ("time_servers", list(&networks.time_servers)),
        ];
        writeln!(text, "    keep: true\n    vars: {}\n    groups:", mapping(vars)).ok();
        for group in groups.keys() {
            writeln!(text, "      {group}: {{ recipe: baseline }}").ok();
        }
        Ok(text)
    }
}

/// Nodes are numbered from 1. If `core-02` would so become `core-1`, the group gets another name.
fn unambiguous(group: GroupName, members: &[Member]) -> GroupName {
    let number = |host: &Host| host.name.strip_prefix(group.as_str())?.trim_start_matches('-').parse::<u32>().ok();
    let is_shifted = (1..).zip(members).any(|(index, (host, _))| number(host).is_some_and(|own| own != index));
    GroupName::new(format!("{group}-hosts")).ok().filter(|_| is_shifted).unwrap_or(group)
}

/// The host's name and its other groups remain as groups for Ansible.
fn entry((host, groups): &Member, group: &GroupName, index: u32) -> String {
    let is_own = |name: &&String| *name == group.as_str() || **name == format!("{group}-{index}");
    let others: Vec<&String> = std::iter::once(&host.name).chain(groups).filter(|name| !is_own(name)).collect();
    mapping([
        ("address", Some(json!(host.address))),
        ("user", host.user.as_ref().map(|user| json!(user))),
        ("port", host.port.map(Into::into)),
        ("key", host.key.as_ref().map(|key| json!(key))),
        ("jump", host.jump.as_ref().map(|jump| json!(jump))),
        ("vars", (!others.is_empty()).then(|| json!({ "ansible_groups": others }))),
    ])
}

/// YAML on one line, without the missing values.
fn mapping<'a>(entries: impl IntoIterator<Item = (&'a str, Option<serde_json::Value>)>) -> String {
    let entries = entries.into_iter().filter_map(|(key, value)| Some(format!("{key}: {}", value?)));
    format!("{{ {} }}", entries.collect::<Vec<_>>().join(", "))
}
