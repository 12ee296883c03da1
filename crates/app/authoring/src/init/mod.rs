//! Writes a first cluster file, with further options as comments.

mod hosts;
mod users;

use std::fmt::Write as _;
use std::path::Path;

use muster_app::error::Failure;
use muster_cluster::context::Context;
use muster_recipe::Recipe;
use muster_types::ClusterName;

pub use self::hosts::{ExistingHosts, write_for_hosts};
use crate::new_file::NewFile;
use crate::recipe::content::value;

/// What the user has chosen, besides the machines.
#[derive(Clone, Copy)]
pub struct FirstFile<'a> {
    pub name: &'a ClusterName,
    pub recipe: Option<&'a Recipe>,
    pub output: &'a Path,
}

/// For machines that a provider creates. `count` is the number of worker nodes.
pub fn write(first: FirstFile<'_>, count: u32, context: &Context) -> Result<(), Failure> {
    first.save(&file(first.name, first.recipe, count)?, context)
}

impl FirstFile<'_> {
    /// Checks the text before it is written.
    fn save(self, text: &str, context: &Context) -> Result<(), Failure> {
        let file = NewFile::new(text);
        file.check(self.output, context)?;
        file.write(self.output, 0o644)
    }
}

/// The folder's name, converted to a valid cluster name.
pub fn default_name(folder: &Path) -> Result<String, Failure> {
    let folder = std::path::absolute(folder)?;
    let name = folder.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
    let name: String =
        name.chars().map(|c| if c.is_ascii_alphanumeric() { c.to_ascii_lowercase() } else { '-' }).collect();
    let name = name.trim_matches('-');
    Ok(if ClusterName::new(name).is_ok() { name.to_owned() } else { "demo".to_owned() })
}

fn heading(name: &ClusterName) -> String {
    format!(
        "# muster plan     show what would be created\n# muster up       create it; run it again after each edit\n# muster status   show the state of all nodes\n\
         # muster down     remove it, and check that nothing is left\ncluster: {name}\n"
    )
}

fn file(name: &ClusterName, recipe: Option<&Recipe>, count: u32) -> Result<String, Failure> {
    let mut text = heading(name);
    let vars = recipe.map(variables).unwrap_or_default();
    if !vars.is_empty() {
        text += "\n# Variables of the recipe, with their defaults.\n# vars:\n";
        for line in &vars {
            text.extend(["#   ", line, "\n"]);
        }
    }
    text += "\n# Secrets are read from env:NAME, file:PATH or command:LINE. In templates: {{ secrets.token }}.\n# secrets:\n\
             #   token: env:TOKEN\n\ngroups:\n";
    match recipe {
        None => text += &plain(count),
        Some(recipe) if recipe.roles.is_empty() => {
            group(&mut text, &recipe.name, &recipe.name, count, software(recipe, None)?);
        }
        Some(recipe) => {
            // Roles that need others are workers, so they get the requested number of nodes.
            let mut roles: Vec<_> = recipe.roles.iter().filter(|(_, part)| !part.optional).collect();
            roles.sort_by_key(|(_, part)| !part.needs.is_empty());
            for (role, part) in roles {
                let count = if part.needs.is_empty() { 1 } else { count };
                let software = software(recipe, Some(role))?;
                group(&mut text, role, &format!("{}/{role}", recipe.name), count, software);
            }
        }
    }
    Ok(text)
}

/// A line for each variable, with its default and description.
fn variables(recipe: &Recipe) -> Vec<String> {
    let Ok(function) = recipe.function(recipe.roles.keys().next().map(String::as_str)) else { return Vec::new() };
    let vars = function.vars().into_iter().filter_map(|(name, var)| {
        let default = value(var.default.as_ref()?);
        let help =
            if var.help.is_empty() { String::new() } else { format!(" # {}", var.help.trim().replace('\n', " ")) };
        Some(format!("{name}: {default}{help}"))
    });
    vars.collect()
}

/// Whether the nodes need packages, which this machine may not have.
fn software(recipe: &Recipe, role: Option<&str>) -> Result<bool, Failure> {
    let function = recipe.function(role).map_err(|fault| Failure::usage(fault, "correct the recipe"))?;
    Ok(function.sections().any(|part| part.packages.is_some() || !part.steps.is_empty()))
}

fn group(text: &mut String, name: &str, recipe: &str, count: u32, software: bool) {
    let image = if software { "    image: debian-12 # the packages are installed into the image once\n" } else { "" };
    let count =
        format!("    count: {count} # or a range for `muster scale`, as in {count}..{}\n", count.saturating_mul(4));
    write!(text, "  {name}:\n    recipe: {recipe}\n{image}{count}").expect("writing to a String cannot fail");
}

fn plain(count: u32) -> String {
    format!(
        "  node: # its nodes are node-1, node-2, …\n    count: {count} # or a range for `muster scale`, as in {count}..{}\n    \
         files:\n      /etc/motd: |\n        This is {{{{ node.name }}}} of {{{{ cluster }}}}.\n    # size: {{ memory: 256M, cpus: 0.5 }}\n    \
         # cloud_init:\n    #   packages: [nginx] # with `image: debian-12`\n    #   runcmd: [systemctl enable --now nginx]\n    \
         # health: {{ ports: [80] }}\n",
        count.saturating_mul(4)
    )
}
