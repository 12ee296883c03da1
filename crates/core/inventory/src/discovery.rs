//! Finds the files of an inventory: a file or a folder, and `group_vars` and `host_vars` next to it.

use std::collections::BTreeSet;

use crate::model::{Inventory, VAULT, Variables};
use crate::{InventoryError, Skipped, ini, sirikata, structured};

/// Access to files, provided by the caller.
pub trait Files {
    /// Returns the content of a file; `None` if it does not exist.
    fn read(&self, path: &str) -> Option<Vec<u8>>;

    /// Lists a folder; `None` if it is not a folder.
    fn list(&self, folder: &str) -> Option<Vec<String>>;
}

/// Suffixes of files that Ansible ignores in folders.
const LEFT_OUT: [&str; 12] =
    [".pyc", ".pyo", ".swp", ".bak", "~", ".rpm", ".md", ".txt", ".rst", ".orig", ".cfg", ".retry"];
const OF_GIT: [&str; 4] = [".git", ".gitattributes", ".gitignore", ".gitkeep"];
const OF_GROUPS: &str = "group_vars";
const OF_HOSTS: &str = "host_vars";
const DEPTH_MAX: usize = 8;

/// Reads an inventory by its path.
pub fn read(path: &str, files: &dyn Files) -> Result<Inventory, InventoryError> {
    let mut inventory = Inventory::default();
    let path = path.trim_end_matches('/');
    let folder = if files.list(path).is_some() {
        read_folder(path, files, &mut inventory, DEPTH_MAX)?;
        path.to_owned()
    } else {
        read_file(path, files, &mut inventory)?;
        path.rsplit_once('/').map_or_else(|| ".".to_owned(), |(folder, _)| folder.to_owned())
    };
    inventory.settle();
    for group in 0..inventory.groups.len() {
        let filed =
            variables(&format!("{folder}/{OF_GROUPS}"), &inventory.groups[group].name, files, &mut inventory.skipped)?;
        inventory.groups[group].filed = filed;
    }
    for host in 0..inventory.hosts.len() {
        let filed =
            variables(&format!("{folder}/{OF_HOSTS}"), &inventory.hosts[host].name, files, &mut inventory.skipped)?;
        inventory.hosts[host].filed = filed;
    }

    let groups = inventory.groups.iter().map(|group| group.name.as_str()).collect();
    report_endings(&format!("{folder}/{OF_GROUPS}"), &groups, files, &mut inventory.skipped);
    let hosts = inventory.hosts.iter().map(|host| host.name.as_str()).collect();
    report_endings(&format!("{folder}/{OF_HOSTS}"), &hosts, files, &mut inventory.skipped);
    Ok(inventory)
}

/// Reports files such as `web.ini`. Those of other groups and hosts may belong to another inventory in the same folder.
fn report_endings(folder: &str, owners: &BTreeSet<&str>, files: &dyn Files, skipped: &mut Vec<Skipped>) {
    for name in BTreeSet::from_iter(files.list(folder).unwrap_or_default()) {
        let Some((owner, ending)) = name.rsplit_once('.') else { continue };
        if owners.contains(owner) && !owners.contains(name.as_str()) && !["yml", "yaml", "json"].contains(&ending) {
            skipped.push(left_out(&format!("{folder}/{name}"), "its name is not that of a YAML or JSON file"));
        }
    }
}

/// Reads the output of `ansible-inventory --list`.
pub fn read_listing(path: &str, listing: &str) -> Result<Inventory, InventoryError> {
    let mut inventory = Inventory::default();
    if let Some(tree) = structured::parse(path, listing)? {
        structured::read(path, &tree, &mut inventory)?;
    }
    inventory.settle();
    Ok(inventory)
}

/// The names in a folder, without the hidden ones, which are reported.
fn sorted(folder: &str, files: &dyn Files, skipped: &mut Vec<Skipped>) -> Vec<String> {
    let mut names = files.list(folder).unwrap_or_default();
    names.sort();
    let hidden = names.extract_if(.., |name| name.starts_with('.')).filter(|name| !OF_GIT.contains(&name.as_str()));
    skipped.extend(hidden.map(|name| left_out(&format!("{folder}/{name}"), "its name starts with a dot")));
    names
}

fn left_out(path: &str, reason: &str) -> Skipped {
    let path = path.trim_start_matches("./");
    Skipped::warning(path, path, format!("it is not read, since {reason}"), "rename or move it if it is needed")
}

fn read_folder(folder: &str, files: &dyn Files, inventory: &mut Inventory, depth: usize) -> Result<(), InventoryError> {
    for name in sorted(folder, files, &mut inventory.skipped) {
        let path = format!("{folder}/{name}");
        if let Some(end) = LEFT_OUT.iter().find(|end| name.ends_with(**end)) {
            inventory.skipped.push(left_out(&path, &format!("its name ends with `{end}`")));
            continue;
        }

        let has_variables = [OF_GROUPS, OF_HOSTS].contains(&name.as_str());
        match files.list(&path) {
            _ if has_variables && depth == DEPTH_MAX => {}
            _ if has_variables => inventory.skipped.push(left_out(&path, "it is not at the top of the inventory")),
            _ if depth == 0 => inventory.skipped.push(too_deep(&path)),
            _ if name.rsplit_once('.').is_some_and(|(_, ending)| ending == "toml") => {
                let message = "inventories in TOML are not read".to_owned();
                inventory.skipped.push(Skipped::warning(&path, &path, message, "convert it to YAML or INI"));
            }
            Some(_) => read_folder(&path, files, inventory, depth - 1)?,
            None => read_file(&path, files, inventory)?,
        }
    }
    Ok(())
}

fn too_deep(path: &str) -> Skipped {
    Skipped::error(path, path, format!("only {DEPTH_MAX} levels of folders are read"), "move it to a higher folder")
}

fn text(path: &str, files: &dyn Files) -> Result<Option<String>, InventoryError> {
    let Some(bytes) = files.read(path) else { return Ok(None) };
    muster_types::text::decode(&path, &bytes).map(Some).map_err(|error| InventoryError::not_text(path, &error))
}

fn read_file(path: &str, files: &dyn Files, inventory: &mut Inventory) -> Result<(), InventoryError> {
    let text = text(path, files)?.ok_or_else(|| InventoryError::new(path, None, "there is no such file"))?;
    if text.starts_with("#!") {
        let message =
            format!("it is a program: save its output, as in `{path} --list > hosts.json`, and use that file");
        return Err(InventoryError::new(path, None, message));
    }
    if text.starts_with(VAULT) {
        inventory.encrypted.push(path.to_owned());
        return Ok(());
    }
    let ending = path.rsplit('/').next().and_then(|name| name.rsplit_once('.')).map(|(_, ending)| ending);
    let tree = match ending {
        Some("yml" | "yaml" | "json") => structured::parse(path, &text)?,
        // Without an extension it may be YAML or INI.
        None => structured::parse(path, &text).ok().flatten().filter(|tree| tree.as_map().is_some()),
        Some(_) => None,
    };
    match tree.as_ref().map(|tree| (tree, sirikata::nodes(tree))) {
        Some((tree, Some(nodes))) => {
            inventory.skipped.extend(sirikata::beside_nodes(path, tree));
            sirikata::read(path, nodes, inventory)?;
        }
        Some((tree, None)) => structured::read(path, tree, inventory)?,
        None => ini::read(path, &text, inventory)?,
    }
    Ok(())
}

/// Reads the variables from a file or folder with this name, with or without an extension.
fn variables(
    folder: &str,
    name: &str,
    files: &dyn Files,
    skipped: &mut Vec<Skipped>,
) -> Result<Variables, InventoryError> {
    let mut found = Variables::new();
    for ending in ["", ".yml", ".yaml", ".json"] {
        let path = format!("{folder}/{name}{ending}");
        if files.list(&path).is_some() {
            found.extend(of_folder(&path, files, DEPTH_MAX, skipped)?);
        } else if let Some(text) = text(&path, files)? {
            found.extend(of_file(&path, &text, skipped)?);
        }
    }
    Ok(found)
}

fn of_file(path: &str, text: &str, skipped: &mut Vec<Skipped>) -> Result<Variables, InventoryError> {
    if text.starts_with(VAULT) {
        return Ok([(format!("{VAULT}{}", path.trim_start_matches("./")), None.into())].into());
    }
    match structured::parse(path, text)? {
        Some(tree) if !tree.is_null() && tree.as_map().is_none() => {
            Err(InventoryError::new(path, None, format!("it contains {} instead of variables", tree.kind())))
        }
        Some(tree) => Ok(structured::variables(path, tree.as_map().unwrap_or_default(), skipped)),
        None => Ok(Variables::new()),
    }
}

fn of_folder(
    folder: &str,
    files: &dyn Files,
    depth: usize,
    skipped: &mut Vec<Skipped>,
) -> Result<Variables, InventoryError> {
    let mut found = Variables::new();
    for name in sorted(folder, files, skipped) {
        let path = format!("{folder}/{name}");
        let fits = name.rsplit_once('.').is_none_or(|(_, ending)| ["yml", "yaml", "json"].contains(&ending));
        if files.list(&path).is_some() {
            if depth > 0 {
                found.extend(of_folder(&path, files, depth - 1, skipped)?);
            } else {
                skipped.push(too_deep(&path));
            }
        } else if !fits || name.ends_with('~') {
            skipped.push(left_out(&path, "its name is not that of a YAML or JSON file"));
        } else if let Some(text) = text(&path, files)? {
            found.extend(of_file(&path, &text, skipped)?);
        }
    }
    Ok(found)
}
