//! Reads groups, users, SSH keys and passwords, and resolves references between them.

use std::collections::{BTreeMap, BTreeSet};

use muster_doc::{Key, Node, Tree};

use super::users::{UserDraft, is_account_name};
use super::{files, host_keys, passwords, users};
use crate::draft::Draft;
use crate::fields::{Fields, plain_truth, present};
use crate::{AuthorizedKeys, Group, Reload, StepKind};

/// Groups first, then users with their passwords, then separate keys and passwords.
pub(crate) fn read(fields: &mut Fields, tree: &Tree) -> Vec<Draft> {
    let mut groups = groups(fields, tree);
    let mut made = users::read(fields, tree);
    give_members(&mut groups, &mut made);
    let lone_keys = authorized_keys(fields, tree, &mut made);
    let default = made.iter().find(|user| user.default).map(|user| user.user.name.clone());
    let passwords = passwords::read(fields, tree, default.as_deref());
    let mut drafts: Vec<Draft> = groups
        .into_iter()
        .map(|group| Draft::converge(format!("groups[{}]", group.name), StepKind::Group(group)))
        .collect();
    let deferred: BTreeSet<String> =
        made.iter().filter(|draft| draft.is_deferred).map(|draft| draft.user.name.clone()).collect();
    let set_later: BTreeSet<String> = passwords.iter().filter_map(user_of_password).cloned().collect();
    for UserDraft { user, mut password, .. } in made {
        let name = format!("users[{}]", user.name);
        password.set_later = set_later.contains(&user.name);
        drafts.push(Draft::converge(&name, StepKind::User(user)));
        drafts.push(Draft::converge(format!("{name}.password"), StepKind::Password(password)));
    }
    drafts.extend(lone_keys);
    drafts.extend(host_keys::read(fields, tree));
    drafts.extend(passwords);
    drafts.extend(password_login(fields, tree));
    for draft in &mut drafts {
        if let StepKind::User(crate::User { name, .. }) | StepKind::Password(crate::Password { user: name, .. }) =
            &draft.kind
        {
            draft.is_deferred = Some(deferred.contains(name));
        }
    }
    drafts
}

fn user_of_password(draft: &Draft) -> Option<&String> {
    if let StepKind::Password(password) = &draft.kind { Some(&password.user) } else { None }
}

/// Members that the document itself creates do not exist yet when the group is created, so they list the group instead.
fn give_members(groups: &mut [Group], users: &mut [UserDraft]) {
    let mut users: BTreeMap<String, &mut Vec<String>> =
        users.iter_mut().map(|draft| (draft.user.name.clone(), &mut draft.user.groups)).collect();
    for Group { name, members } in groups {
        members.retain(|member| {
            let Some(own) = users.get_mut(member) else { return true };
            if !own.contains(name) {
                own.push(name.clone());
            }
            false
        });
    }
}

/// Accepts a comma-separated string, a list of names and of mappings from name to members, or one such mapping.
fn groups(fields: &mut Fields, tree: &Tree) -> Vec<Group> {
    let mut groups = Vec::new();
    let Some(place) = present(tree, "groups") else { return groups };
    match &place.node {
        Node::Map(entries) => add_groups(fields, entries, &mut groups),
        Node::Seq(items) => {
            for item in items.iter().filter(|item| !item.is_null()) {
                match &item.node {
                    Node::Map(entries) => add_groups(fields, entries, &mut groups),
                    _ => {
                        for name in fields.texts(item, "`groups`", true) {
                            add_group(fields, item, name, Vec::new(), &mut groups);
                        }
                    }
                }
            }
        }
        _ => {
            for name in fields.texts(place, "`groups`", true) {
                add_group(fields, place, name, Vec::new(), &mut groups);
            }
        }
    }
    joined(groups)
}

/// A group that is named again keeps its first position, and gets the further members.
fn joined(entries: Vec<Group>) -> Vec<Group> {
    let mut groups: Vec<Group> = Vec::new();
    let mut positions = BTreeMap::new();
    for Group { name, members } in entries {
        let at = *positions.entry(name.clone()).or_insert_with(|| {
            groups.push(Group { name, members: Vec::new() });
            groups.len() - 1
        });
        groups[at].members.extend(members);
    }
    groups
}

fn add_groups(fields: &mut Fields, entries: &[(Key, Tree)], groups: &mut Vec<Group>) {
    for (key, members) in entries {
        let members = fields.texts(members, &format!("the members of `{}`", key.text), true);
        let place = Tree { node: Node::Null, span: key.span };
        add_group(fields, &place, key.text.clone(), members, groups);
    }
}

fn add_group(fields: &mut Fields, place: &Tree, name: String, members: Vec<String>, groups: &mut Vec<Group>) {
    if let Some(bad) = std::iter::once(&name).chain(&members).find(|name| !is_account_name(name)) {
        let message = format!("`{bad}` is not a valid user or group name");
        fields.unsuitable(place, message, "use lower-case letters, digits, dashes and underscores");
        return;
    }
    groups.push(Group { name, members });
}

/// Top-level keys belong to the default user, or to root if the document defines none.
fn authorized_keys(fields: &mut Fields, tree: &Tree, users: &mut [UserDraft]) -> Option<Draft> {
    let keys = ssh_keys(fields, present(tree, "ssh_authorized_keys")?);
    if keys.is_empty() {
        return None;
    }
    let index = users.iter().position(|user| user.default);
    let index = index.or_else(|| users.iter().position(|user| user.user.name == "root"));
    let Some(index) = index else {
        let keys = AuthorizedKeys { user: "root".to_owned(), keys };
        return Some(Draft::converge("ssh_authorized_keys", StepKind::AuthorizedKeys(keys)));
    };
    let own = &mut users[index].user.ssh_authorized_keys;
    own.extend(keys.into_iter().filter(|key| !own.contains(key)).collect::<Vec<_>>());
    None
}

/// SSH keys, one per line, without duplicates.
pub(crate) fn ssh_keys(fields: &mut Fields, tree: &Tree) -> Vec<String> {
    let mut keys: Vec<String> = Vec::new();
    for text in fields.texts(tree, "`ssh_authorized_keys`", false) {
        for line in text.lines().map(str::trim).filter(|line| !line.is_empty()) {
            if line.contains(char::is_control) {
                fields.unsuitable(
                    tree,
                    "a key contains a control character".to_owned(),
                    "copy the line from the .pub file",
                );
            } else if !keys.iter().any(|key| key == line) {
                keys.push(line.to_owned());
            }
        }
    }
    keys
}

fn password_login(fields: &mut Fields, tree: &Tree) -> Option<Draft> {
    let place = present(tree, "ssh_pwauth")?;
    if place.as_str() == Some("unchanged") {
        return None;
    }
    let allowed = match plain_truth(place) {
        Some(allowed) => allowed,
        None => fields.boolean(place, "`ssh_pwauth`")?,
    };
    let content = format!("PasswordAuthentication {}\n", if allowed { "yes" } else { "no" });
    let kind = files::made_file("/etc/ssh/sshd_config.d/50-cloud-init.conf", content, 0o600);
    Some(Draft::converge("ssh_pwauth", kind))
}

/// Makes sshd load the files that earlier steps may have written for it.
pub(crate) fn ssh_reload(before: &[Draft]) -> Option<Draft> {
    let is_ssh = |draft: &&Draft| draft.name == "ssh_pwauth" || draft.name.starts_with("ssh_keys[");
    let files = before.iter().filter(is_ssh).filter_map(|draft| match &draft.kind {
        StepKind::File(file) => Some(file.path.clone()),
        _ => None,
    });
    let files: BTreeSet<String> = files.collect();
    // sshd is reloaded whenever one of its files is undone.
    let kind = Reload::of_files(files.into_iter().collect(), crate::host::SSHD_RELOAD_STEP.to_owned());
    (!kind.files.is_empty()).then(|| Draft::once("ssh_reload", StepKind::Reload(kind), true))
}
