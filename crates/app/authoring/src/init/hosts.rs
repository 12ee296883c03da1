//! Writes a first cluster file that fits existing hosts: their roles, users and firewalls.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_cluster::context::Context;
use muster_cluster::hosts::examination::{self, ExaminedHost, Target, Verdict};
use muster_recipe::Recipe;
use muster_spec::HostSpec;
use muster_types::{NodeName, fold_names};

use super::FirstFile;
use super::users::{self, User};
use crate::new_file::{NAMES_AFTER_HOSTS, NewFile, reference, scalar};

const HEADING: &str = "# muster plan     show what would change\n\
                       # muster up       add the hosts; run it again after each edit\n\
                       # muster status   show the state of all nodes\n\
                       # muster down     release the hosts, and list what remains on them\n";
/// The variable of a recipe that lists users with their ids.
const USERS: &str = "users";

/// Where the hosts are listed.
#[derive(Clone, Copy)]
pub enum ExistingHosts<'a> {
    /// Such as `n[1-3],ops@n7`.
    List(&'a str),
    Inventory(&'a Path),
}

/// A group of the file.
struct Group {
    name: String,
    recipes: Vec<String>,
    /// The value of `hosts`.
    hosts: String,
}

/// Logs in to the hosts, and changes nothing on them.
pub async fn write_for_hosts(first: FirstFile<'_>, hosts: ExistingHosts<'_>, context: &Context) -> Result<(), Failure> {
    let roles = roles(first.recipe);
    let (groups, targets) = match hosts {
        ExistingHosts::List(list) => {
            let targets = examination::targets(list)?;
            (divide(roles, targets.len(), |range| listed(&targets[range]))?, targets)
        }
        ExistingHosts::Inventory(path) => {
            // The inventory is found from the folder of the file.
            fs_err::create_dir_all(muster_cluster::file::read::folder(first.output))?;
            Inventory { file: reference(path, first.output)?, output: first.output, context }.divide(roles)?
        }
    };
    let recipes = Vec::from_iter(first.recipe.cloned());
    let examined = Box::pin(examination::examine_targets(&targets, &recipes, context)).await?.hosts;
    require_answers(&examined)?;
    warn_of_findings(&examined, context);

    let mut text = format!("{HEADING}cluster: {}\n{NAMES_AFTER_HOSTS}", first.name);
    if examined.iter().any(|host| host.has_firewall) {
        // Jobs of Slurm listen on changing ports.
        let is_slurm = first.recipe.is_some_and(|recipe| recipe.name == "slurm");
        let all_ports = if is_slurm { ", open_all_ports: true" } else { "" };
        writeln!(text, "ssh: {{ open_firewall: true{all_ports} }} # lets the nodes reach each other").ok();
    }
    let users = users::common(&examined);
    if first.recipe.is_some_and(lists_users) {
        text += &users_of_recipe(&users, context);
    } else if !users.is_empty() {
        text += "\n# The users of the hosts. With these lines, every node gets all of them.\n# all:\n#   users:\n";
        for User { name, uid, obstacle, .. } in &users {
            let remark = obstacle.as_ref().map(|obstacle| format!(" # {obstacle}")).unwrap_or_default();
            writeln!(text, "#     {}: {{ uid: {uid} }}{remark}", scalar(name)).ok();
        }
    }

    text += "\ngroups:\n";
    for Group { name, recipes, hosts } in groups {
        writeln!(text, "  {name}:").ok();
        match recipes.as_slice() {
            [] => {}
            [one] => _ = writeln!(text, "    recipe: {one}"),
            several => _ = writeln!(text, "    recipe: [{}]", several.join(", ")),
        }
        writeln!(text, "    hosts: {hosts}").ok();
    }
    first.save(&text, context)
}

/// The groups, still without hosts: the roles that need no others, and then the first one that needs only those.
fn roles(recipe: Option<&Recipe>) -> Vec<Group> {
    let group = |name: &str, recipes| Group { name: name.to_owned(), recipes, hosts: String::new() };
    let Some(recipe) = recipe else { return vec![group("node", Vec::new())] };
    let required = || recipe.roles.iter().filter(|(_, role)| !role.optional);
    let mut names: Vec<&String> = required().filter(|(_, role)| role.needs.is_empty()).map(|(name, _)| name).collect();
    let worker = required()
        .find(|(_, role)| !role.needs.is_empty() && role.needs.iter().all(|need| names.contains(&&need.value)));
    names.extend(worker.map(|(name, _)| name));
    if names.is_empty() {
        return vec![group(&recipe.name, vec![recipe.name.clone()])];
    }
    names.into_iter().map(|role| group(role, vec![format!("{}/{role}", recipe.name)])).collect()
}

/// Each group gets one host, and the last one the rest. With too few hosts, the last host has the remaining roles.
/// `written` returns the value of `hosts` for these positions.
fn divide(
    mut groups: Vec<Group>,
    count: usize,
    written: impl Fn(std::ops::Range<usize>) -> String,
) -> Result<Vec<Group>, Failure> {
    let surplus: Vec<Group> = groups.split_off(count.min(groups.len()));
    let last = groups.len().checked_sub(1).ok_or_else(|| Failure::usage("no host given", "name at least one"))?;
    groups[last].recipes.extend(surplus.into_iter().flat_map(|group| group.recipes));
    for (position, group) in groups.iter_mut().enumerate() {
        group.hosts = written(position..if position == last { count } else { position + 1 });
    }
    Ok(groups)
}

fn listed(targets: &[Target]) -> String {
    let is_plain =
        |target: &Target| target.user.is_none() && target.port.is_none() && NodeName::new(&target.host).is_ok();
    if targets.iter().all(is_plain) {
        return format!("[{}]", scalar(&fold_names(targets.iter().map(|target| target.host.as_str()))));
    }
    format!("[{}]", targets.iter().map(|target| scalar(&target.to_string())).collect::<Vec<_>>().join(", "))
}

/// An inventory that the new file refers to.
struct Inventory<'a> {
    /// As the file has it.
    file: PathBuf,
    output: &'a Path,
    context: &'a Context,
}

impl Inventory<'_> {
    /// Uses the groups of the inventory if it has one for each role.
    fn divide(&self, mut groups: Vec<Group>) -> Result<(Vec<Group>, Vec<Target>), Failure> {
        let all = self.hosts("all")?;
        let own: Result<Vec<_>, _> = groups.iter().map(|group| self.hosts(&group.name)).collect();
        if let Ok(own) = own {
            for group in &mut groups {
                group.hosts = self.written(&group.name);
            }
            return Ok((groups, own.concat().iter().map(|host| self.target(host)).collect()));
        }

        let pattern = |range: std::ops::Range<usize>| {
            if range.end < all.len() {
                return self.written(all[range.start].name());
            }
            let earlier = all[..range.start].iter().map(|host| format!(",!{}", host.name()));
            self.written(&std::iter::once("all".to_owned()).chain(earlier).collect::<String>())
        };
        Ok((divide(groups, all.len(), pattern)?, all.iter().map(|host| self.target(host)).collect()))
    }

    fn written(&self, pattern: &str) -> String {
        format!("{{ inventory: {}, group: {} }}", scalar(&self.file.to_string_lossy()), scalar(pattern))
    }

    fn hosts(&self, pattern: &str) -> Result<Vec<HostSpec>, Failure> {
        let text = format!("cluster: trial\ngroups:\n  node:\n    hosts: {}\n", self.written(pattern));
        let compiled = NewFile::new(&text).check(self.output, self.context)?;
        Ok(compiled.spec.groups.iter().flat_map(|group| group.hosts().cloned()).collect())
    }

    fn target(&self, host: &HostSpec) -> Target {
        let folder = muster_cluster::file::read::folder(self.output);
        let key = host.key.as_ref().map(|key| if key.starts_with('~') { key.into() } else { folder.join(key) });
        Target { host: host.address.clone(), user: host.user.clone(), port: host.port, key, jump: host.jump.clone() }
    }
}

/// The users of a host that has not answered are unknown.
fn require_answers(hosts: &[ExaminedHost]) -> Result<(), Failure> {
    let silent: Vec<&ExaminedHost> = hosts.iter().filter(|host| host.accounts.login.is_empty()).collect();
    let Some(first) = silent.first() else { return Ok(()) };
    let finding = first.findings.iter().max_by_key(|finding| finding.verdict);
    let cause = finding.map(|finding| format!(": {}", finding.found)).unwrap_or_default();
    let names = fold_names(silent.iter().map(|host| host.host.as_str()));
    let hint = finding.and_then(|finding| finding.remedy.clone()).filter(|remedy| !remedy.is_empty());
    let hint = hint.unwrap_or_else(|| "`muster doctor --hosts HOSTS` examines them".to_owned());
    Err(Failure::new(format!("cannot read {names}{cause}; nothing was written"), hint, ExitStatus::UNREACHABLE))
}

fn warn_of_findings(hosts: &[ExaminedHost], context: &Context) {
    let mut problems: BTreeMap<(String, &str), Vec<&str>> = BTreeMap::new();
    for host in hosts {
        // The file has the settings for that firewall.
        let open = host.findings.iter().filter(|finding| !(host.has_firewall && finding.topic == "firewall"));
        for finding in open.filter(|finding| finding.verdict != Verdict::Good) {
            let costs = finding.costs.as_ref().map(|costs| format!("; {costs}")).unwrap_or_default();
            let message = format!("{}: {}{costs}", finding.topic, finding.found);
            problems.entry((message, finding.remedy.as_deref().unwrap_or_default())).or_default().push(&host.host);
        }
    }
    for ((message, hint), hosts) in problems {
        context.reporter.problem(&format!("{}: {message}", fold_names(hosts)), hint);
    }
}

fn lists_users(recipe: &Recipe) -> bool {
    let function = recipe.function(recipe.roles.keys().next().map(String::as_str));
    function.is_ok_and(|function| function.vars().contains_key(USERS))
}

/// Users with an obstacle become comments.
fn users_of_recipe(users: &[User], context: &Context) -> String {
    let entry = |user: &User| {
        let gid = user.gid.map(|gid| format!(", gid: {gid}")).unwrap_or_default();
        format!("{{ name: {}, uid: {}{gid} }}", scalar(&user.name), user.uid)
    };
    let mut text =
        "\n# The users of the hosts, apart from the account that Muster logs in with. Every node gets them.\n"
            .to_owned();
    for user in users {
        let Some(obstacle) = &user.obstacle else { continue };
        writeln!(text, "# Left out, since {obstacle}: {}", entry(user)).ok();
        let hint = "if this person is to use the cluster, correct that on the hosts, and add the account to `users`";
        context.reporter.problem(&format!("the user {} is left out, since {obstacle}", user.name), hint);
    }

    let usable: Vec<String> = users.iter().filter(|user| user.obstacle.is_none()).map(entry).collect();
    if usable.is_empty() {
        writeln!(text, "vars:\n  {USERS}: [] # as in [{{ name: student, uid: 2001 }}]").ok();
    } else {
        writeln!(text, "vars:\n  {USERS}:\n    - {}", usable.join("\n    - ")).ok();
    }
    text
}
