//! `muster file import flock`: converts the inventory, the networks and the boot server of Flock into a cluster file.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use muster_app::document::{VERSION, Version};
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_app::paths;
use muster_authoring::new_file::{NAMES_AFTER_HOSTS, NewFile, reference, scalar};
use muster_console::context::CommandContext;
use muster_doc::{Diagnostic, SourceMap, Span, codes};
use muster_inventory::{Files, Host};
use muster_types::text;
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

/// The groups of the new file, which refer to the inventory.
struct Groups {
    /// The pattern that selects the hosts of each.
    patterns: BTreeMap<GroupName, String>,
    /// The entries and settings of the inventory that have no equivalent.
    ignored: BTreeSet<String>,
}

pub fn run(args: &Args, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let (folder, printer) = (Folder(std::path::absolute(&args.from)?), &context.printer);
    let mut notes = Vec::new();
    let groups = folder.groups(&args.hosts, &mut notes)?;
    let mut networks = folder.networks()?;
    let boot =
        folder.text("space/hosts")?.map(|text| BootServer::of(&text).map_err(|cause| bad("space/hosts", &cause)));
    notes.append(&mut networks.notes);

    let inventory = reference(&folder.0.join(&args.hosts), &args.output)?;
    let settings = folder.settings(&networks, boot.transpose()?.as_ref());
    let (listed, baseline) = (groups.text(&inventory), folder.baseline(&groups, &networks)?);
    let file = NewFile::new(&format!("cluster: {}\n{NAMES_AFTER_HOSTS}{settings}{listed}{baseline}", args.name));
    let is_shown = args.output == Path::new("-");
    if !is_shown {
        file.write(&args.output, 0o600)?;
    }
    // A file with mistakes is still the best start.
    let hosts = file.check(&args.output, context).map(|compiled| compiled.hosts()).unwrap_or_default();
    if hosts.is_empty() {
        notes.push("something that `muster validate` reports in the new file".to_owned());
    }
    let nodes: BTreeMap<String, String> =
        hosts.into_iter().filter_map(|host| Some((host.name, host.node?.to_string()))).collect();
    let text = file.text();
    if !printer.is_text() {
        printer.json(&FlockImport { version: VERSION, cluster: &args.name, nodes, text, notes: &notes })?;
        return Ok(ExitStatus::DONE);
    }
    for note in &notes {
        context.reporter.warning(&format!("not converted: {note}"));
    }
    if is_shown {
        printer.data(text);
    } else {
        printer.line(&format!("wrote {}", args.output.display()));
        for (host, node) in nodes.iter().filter(|(host, node)| host != node) {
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
        muster_stdx::read_at_most(fs_err::File::open(self.0.join(path)).ok()?, FILE_BYTES_MAX).ok()?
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
        Ok(Some(text::decode(&name, &bytes)?))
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
    fn groups(&self, file: &str, notes: &mut Vec<String>) -> Result<Groups, Failure> {
        let inventory = muster_inventory::read(file, self).map_err(|error| {
            Failure::new(error, "name Flock's folder, and its inventory with `--hosts`", ExitStatus::BAD_FILE)
        })?;
        notes
            .extend(inventory.skipped.iter().map(|entry| format!("{}: {}; {}", entry.place, entry.message, entry.fix)));
        let hosts = |pattern: &str| inventory.hosts(pattern, Arc::new(Plain)).map_err(|cause| bad(file, &cause));
        let mut all = hosts("all")?;
        all.sort_by(|a, b| muster_types::natural_order(&a.name, &b.name));
        let mut ignored: BTreeSet<String> = inventory.skipped.iter().map(|entry| entry.name.clone()).collect();
        for host in &all {
            for setting in &host.unsupported {
                notes.push(format!("`{}` of {} has no equivalent", setting.name, host.name));
                ignored.insert(setting.name.clone());
            }
        }
        let names = inventory.group_names().filter(|name| !matches!(*name, "all" | "ungrouped"));
        let mut listed: Vec<(&str, Vec<Host>)> = names.map(|name| (name, hosts(name).unwrap_or_default())).collect();
        listed.sort_by_key(|(_, members)| (members.len() == all.len(), std::cmp::Reverse(members.len())));
        let mut groups: BTreeMap<GroupName, Vec<String>> = BTreeMap::new();
        for host in all {
            let own = listed.iter().filter(|(_, members)| members.iter().any(|member| member.name == host.name));
            let stem = host
                .name
                .split('.')
                .next()
                .unwrap_or_default()
                .trim_end_matches(|it: char| it.is_ascii_digit() || it == '-');
            let valid = |name: &str| GroupName::new(name.to_lowercase().replace('_', "-")).ok();
            let group = own.map(|(name, _)| *name).chain([stem, "hosts"]).find_map(valid);
            groups.entry(group.expect("`hosts` is a valid name")).or_default().push(host.name.clone());
        }
        if groups.is_empty() {
            return Err(bad(file, "it lists no host"));
        }
        // A whole group of the inventory is named, so that its later hosts become nodes too.
        let pattern = |group: &GroupName, names: &[String]| {
            let is_same = |(name, members): &&(&str, Vec<Host>)| {
                name.to_lowercase().replace('_', "-") == group.as_str()
                    && members.len() == names.len()
                    && members.iter().all(|host| names.contains(&host.name))
            };
            listed.iter().find(is_same).map_or_else(|| names.join(","), |(name, _)| (*name).to_owned())
        };
        let patterns = groups.iter().map(|(group, names)| (group.clone(), pattern(group, names))).collect();
        Ok(Groups { patterns, ignored })
    }

    /// The lines for the log-in and the networks.
    fn settings(&self, networks: &Networks, boot: Option<&BootServer>) -> String {
        let mut text = String::new();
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
        text
    }

    fn baseline(&self, groups: &Groups, networks: &Networks) -> Result<String, Failure> {
        let mut text =
            "# `muster up --profile baseline` replaces `bootstrap`, `secure` and `ground`.\nprofiles:\n  baseline:\n"
                .to_owned();
        let keys =
            self.text("keys/sysop.pub")?.map(|key| json!([{ "name": "sysop", "ssh_authorized_keys": [key.trim()] }]));
        let list = |items: &[String]| (!items.is_empty()).then(|| json!(items));
        let vars = [
            ("admins", keys),
            ("admin_from", list(&networks.operators)),
            ("time_servers", list(&networks.time_servers)),
        ];
        writeln!(text, "    keep: true\n    vars: {}\n    groups:", mapping(vars)).ok();
        for group in groups.patterns.keys() {
            writeln!(text, "      {group}: {{ recipe: baseline }}").ok();
        }
        Ok(text)
    }
}

impl Groups {
    /// The file refers to the inventory, so that playbooks keep its names, groups and variables.
    fn text(&self, inventory: &Path) -> String {
        let inventory = scalar(&inventory.to_string_lossy());
        let ignore = if self.ignored.is_empty() { String::new() } else { format!(", ignore: {}", json!(self.ignored)) };
        let mut text = "groups:\n".to_owned();
        for (group, pattern) in &self.patterns {
            writeln!(text, "  {group}:\n    hosts: {{ inventory: {inventory}, group: {}{ignore} }}", scalar(pattern))
                .ok();
        }
        text
    }
}

/// YAML on one line, without the missing values.
fn mapping<'a>(entries: impl IntoIterator<Item = (&'a str, Option<serde_json::Value>)>) -> String {
    let entries = entries.into_iter().filter_map(|(key, value)| Some(format!("{key}: {}", value?)));
    format!("{{ {} }}", entries.collect::<Vec<_>>().join(", "))
}
