//! Reads `user` and `users`.

use std::collections::BTreeMap;

use muster_doc::{Key, Node, Span, Tree, codes};
use muster_types::Redacted;

use super::accounts::ssh_keys;
use super::system::field;
use crate::fields::{Fields, plain_truth, present};
use crate::{Lock, Password, Secret, User};

const NAME_BYTES_MAX: usize = 32;

pub(super) const KEYS: &[&str] = &[
    "name",
    "create_groups",
    "default_shell",
    "defer",
    "expire_on_removal",
    "expiredate",
    "gecos",
    "group_ids",
    "groups",
    "hashed_passwd",
    "homedir",
    "inactive",
    "lock_passwd",
    "no_create_home",
    "no_log_init",
    "no_user_group",
    "passwd",
    "plain_text_passwd",
    "primary_group",
    "shell",
    "ssh_authorized_keys",
    "sudo",
    "system",
    "uid",
];

const KEYS_NOT_DONE: &[&str] = &["doas", "selinux_user", "snapuser", "ssh_import_id", "ssh_redirect_user"];

#[derive(Debug)]
pub(crate) struct UserDraft {
    pub(crate) user: User,
    pub(crate) password: Password,
    /// Whether this is the default user, to whom top-level SSH keys and the top-level password apply.
    pub(crate) default: bool,
    /// Whether it is created after the packages.
    pub(crate) is_deferred: bool,
}

/// Accepts what `useradd` accepts, plus upper case and dots, which occur in images, and the `name@domain` of SSSD.
pub(crate) fn is_account_name(name: &str) -> bool {
    let is_domain =
        |text: &str| !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || "-.".contains(c));
    let name = name.split_once('@').filter(|(_, domain)| is_domain(domain)).map_or(name, |(name, _)| name);
    name.len() <= NAME_BYTES_MAX
        && name.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_')
        && name.trim_end_matches('$').chars().all(|c| c.is_ascii_alphanumeric() || "_-.".contains(c))
}

/// Everything a document says about one user.
struct Described {
    name: String,
    /// Where the user is first mentioned.
    span: Span,
    entries: Vec<(Key, Tree)>,
}

impl Described {
    /// If a key is given more than once, the first one counts, as under cloud-init.
    fn add(&mut self, entries: &[(Key, Tree)]) {
        let spelt = |key: &Key| key.text.replace('-', "_");
        for (key, value) in entries {
            if key.text != "name" && !self.entries.iter().any(|(known, _)| spelt(known) == spelt(key)) {
                self.entries.push((key.clone(), value.clone()));
            }
        }
    }

    fn draft(self, fields: &mut Fields, default: bool) -> UserDraft {
        let item = Tree { node: Node::Map(self.entries), span: self.span };
        UserDraft {
            user: user(fields, &item, &self.name),
            password: password(fields, &item, &self.name),
            default,
            is_deferred: fields.flag(&item, "defer", false),
        }
    }
}

/// Collects the users of a document.
#[derive(Default)]
struct Listed {
    /// The user that `default` refers to.
    default: Option<String>,
    users: Vec<Described>,
    /// In `users`, by their names.
    positions: BTreeMap<String, usize>,
}

/// `user` describes the default user; `users` lists users by name or by mapping. Several entries for one user are merged;
/// `user` applies where the list sets nothing.
pub(crate) fn read(fields: &mut Fields, tree: &Tree) -> Vec<UserDraft> {
    let mut default = Listed::default();
    match present(tree, "user") {
        Some(place) if place.as_str().is_some() => default.add_names(fields, place),
        Some(place) => default.add_mapping(fields, place, None),
        None => {}
    }
    let default = default.users.into_iter().next();
    let mut listed = Listed { default: default.as_ref().map(|user| user.name.clone()), ..Listed::default() };
    if let Some(place) = present(tree, "users") {
        listed.read(fields, place);
    }
    let mut users = listed.users;
    let Some(default) = default else { return users.into_iter().map(|user| user.draft(fields, false)).collect() };
    let at = users.iter().position(|user| user.name == default.name);
    let first = match at.map(|at| users.remove(at)) {
        Some(mut user) => {
            user.add(&default.entries);
            user
        }
        None => default,
    };
    let first = first.draft(fields, true);
    std::iter::once(first).chain(users.into_iter().map(|user| user.draft(fields, false))).collect()
}

impl Listed {
    fn read(&mut self, fields: &mut Fields, place: &Tree) {
        match &place.node {
            Node::Map(entries) => {
                for (key, value) in entries {
                    match plain_truth(value) {
                        Some(true) => self.add(fields, value, &key.text, &[]),
                        Some(false) => {}
                        None => self.add_mapping(fields, value, Some(&key.text)),
                    }
                }
            }
            Node::Seq(items) => {
                for item in items.iter().filter(|item| !item.is_null()) {
                    match &item.node {
                        Node::Map(_) => self.add_mapping(fields, item, None),
                        _ => self.add_names(fields, item),
                    }
                }
            }
            _ => self.add_names(fields, place),
        }
    }

    fn add_names(&mut self, fields: &mut Fields, place: &Tree) {
        for name in fields.texts(place, "`users`", true) {
            self.add(fields, place, &name, &[]);
        }
    }

    fn add_mapping(&mut self, fields: &mut Fields, item: &Tree, key: Option<&str>) {
        let Some(entries) = fields.mapping(item, "a user") else { return };
        fields.unknown_keys(entries, "a user", KEYS, KEYS_NOT_DONE);
        let name = match (key, present(item, "name")) {
            (Some(key), _) => Some(key.to_owned()),
            (None, Some(name)) => fields.text(name, "`name`"),
            (None, None) if present(item, "snapuser").is_some() => None,
            (None, None) if self.default.is_some() => self.default.clone(),
            (None, None) => return fields.missing(item, "a user", "name"),
        };
        if let Some(name) = name {
            self.add(fields, item, &name, entries);
        }
    }

    fn add(&mut self, fields: &mut Fields, place: &Tree, name: &str, entries: &[(Key, Tree)]) {
        let name = match (name, &self.default) {
            ("default", Some(default)) => default.clone(),
            ("default", None) => {
                let message = "`default` refers to no user: images have no default user".to_owned();
                let hint = "remove it, or define the default user with `user: {name: …}`";
                return fields.no_effect(place.span, message, hint);
            }
            _ => name.to_owned(),
        };
        if !is_account_name(&name) {
            let message = format!("`{name}` is not a valid user name");
            let hint = "use at most 32 lower-case letters, digits, dashes and underscores";
            return fields.unsuitable(place, message, hint);
        }
        // The first entry decides when the user is created.
        let is_known = self.positions.contains_key(&name);
        let entries: Vec<_> = entries.iter().filter(|(key, _)| !is_known || key.text != "defer").cloned().collect();
        let at = *self.positions.entry(name.clone()).or_insert_with(|| {
            self.users.push(Described { name, span: place.span, entries: Vec::new() });
            self.users.len() - 1
        });
        self.users[at].add(&entries);
    }
}

fn user(fields: &mut Fields, item: &Tree, name: &str) -> User {
    let system = fields.flag(item, "system", false);
    let no_home = fields.flag(item, "no_create_home", false);
    let groups = present(item, "groups").map(|tree| match &tree.node {
        Node::Map(entries) => entries.iter().map(|(key, _)| key.text.clone()).collect(),
        _ => fields.texts(tree, "`groups`", true),
    });
    let groups = groups.unwrap_or_default();
    let primary_group = fields.optional_text(item, "primary_group");
    if let Some(bad) = groups.iter().chain(&primary_group).find(|group| !is_account_name(group)) {
        fields.unsuitable(item, format!("`{bad}` is not a valid group name"), "use lower-case letters and digits");
    }
    User {
        name: name.to_owned(),
        uid: present(item, "uid").and_then(|tree| fields.number(tree, "`uid`")),
        gecos: field(fields, item, "gecos"),
        primary_group,
        groups,
        create_groups: fields.flag(item, "create_groups", true),
        user_group: !fields.flag(item, "no_user_group", false),
        shell: path_field(fields, item, "shell"),
        default_shell: path_field(fields, item, "default_shell"),
        group_ids: group_ids(fields, item).into_iter().collect(),
        expires_on_removal: fields.flag(item, "expire_on_removal", true),
        has_ended: false,
        home: path_field(fields, item, "homedir"),
        create_home: !(system || no_home),
        system,
        expires_day: expires_day(fields, item),
        inactive_days: present(item, "inactive").and_then(|tree| fields.number(tree, "`inactive`")),
        sudo: sudo(fields, item),
        ssh_authorized_keys: present(item, "ssh_authorized_keys").map_or_else(Vec::new, |tree| ssh_keys(fields, tree)),
    }
}

fn group_ids(fields: &mut Fields, item: &Tree) -> Vec<(String, u32)> {
    let Some(tree) = present(item, "group_ids") else { return Vec::new() };
    if tree.as_map().is_none() {
        fields.unsuitable(tree, "`group_ids` is not a mapping".to_owned(), "write `group_ids: { lab: 3000 }`");
    }
    let entries = tree.as_map().unwrap_or_default().iter();
    entries.filter_map(|(name, id)| Some((name.text.clone(), fields.number(id, "a group id")?))).collect()
}

fn path_field(fields: &mut Fields, item: &Tree, key: &str) -> Option<String> {
    let path = field(fields, item, key)?;
    if !path.starts_with('/') || path.split('/').any(|name| name == "..") {
        let place = present(item, key).unwrap_or(item);
        fields.error(codes::FILE_PATH, place.span, format!("`{key}` is not an absolute path"), "start it with `/`");
        return None;
    }
    Some(path)
}

/// Accepts a rule or a list of rules; `false` or null means none.
fn sudo(fields: &mut Fields, item: &Tree) -> Vec<String> {
    let Some(tree) = present(item, "sudo") else { return Vec::new() };
    match plain_truth(tree) {
        Some(false) => return Vec::new(),
        Some(true) => {
            fields.unsuitable(
                tree,
                "`sudo: true` is not a valid rule".to_owned(),
                "write `sudo: ALL=(ALL) NOPASSWD:ALL`",
            );
            return Vec::new();
        }
        None => {}
    }
    let rules = fields.texts(tree, "`sudo`", false);
    if rules.iter().any(|rule| rule.contains(char::is_control)) {
        fields.unsuitable(tree, "a rule of `sudo` contains a line break".to_owned(), "write a list of rules");
    }
    rules.into_iter().map(|rule| rule.trim().to_owned()).filter(|rule| !rule.is_empty()).collect()
}

/// Parses a date such as `2030-12-31` into days since 1970-01-01.
fn expires_day(fields: &mut Fields, item: &Tree) -> Option<i64> {
    let tree = present(item, "expiredate")?;
    let text = fields.text(tree, "`expiredate`")?;
    let parts: Vec<Option<i64>> = text.trim().split('-').map(|part| part.parse().ok()).collect();
    let day = match parts.as_slice() {
        [Some(year @ 1970..=9999), Some(month @ 1..=12), Some(day @ 1..=31)] => Some(days(*year, *month, *day)),
        _ => None,
    };
    if day.is_none() {
        fields.unsuitable(tree, format!("`{text}` is not a date"), "write it as 2030-12-31");
    }
    day
}

/// `days_from_civil` from Howard Hinnant's "chrono-compatible low-level date algorithms", for years from 0 on.
fn days(year: i64, month: i64, day: i64) -> i64 {
    let year = if month <= 2 { year - 1 } else { year };
    let (era, year_of_era) = (year / 400, year % 400);
    let day_of_year = (153 * ((month + 9) % 12) + 2) / 5 + day - 1;
    era * 146_097 + year_of_era * 365 + year_of_era / 4 - year_of_era / 100 + day_of_year - 719_468
}

/// The password of a user; locked unless the document says otherwise.
fn password(fields: &mut Fields, item: &Tree, name: &str) -> Password {
    let mut given = |key: &str| {
        let text = match key {
            "plain_text_passwd" => fields.optional_text(item, key),
            _ => field(fields, item, key),
        };
        if text.as_ref().is_some_and(String::is_empty) {
            let place = present(item, key).unwrap_or(item);
            let message = format!("an empty `{key}` is ignored: anyone could log in as `{name}`");
            fields.no_effect(place.span, message, "give a hash created with mkpasswd, or remove it");
        }
        text.filter(|text| !text.is_empty())
    };
    let (plain, hashed, first) = (given("plain_text_passwd"), given("hashed_passwd"), given("passwd"));
    let only_first = plain.is_none() && hashed.is_none() && first.is_some();
    let secret = match (plain, hashed.or(first)) {
        (Some(plain), _) => Secret::Plain(Redacted::new(plain)),
        (None, Some(hashed)) => Secret::Hashed(Redacted::new(hashed)),
        (None, None) => Secret::Keep,
    };
    let lock = match present(item, "lock_passwd") {
        None => Lock::LockedIfNew,
        Some(_) if fields.flag(item, "lock_passwd", true) => Lock::Locked,
        Some(_) => Lock::Unlocked,
    };
    Password { user: name.to_owned(), secret, lock, expire: false, only_first, set_later: false }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dates_are_days_since_the_epoch() {
        for (date, count) in
            [((1970, 1, 1), 0), ((2000, 3, 1), 11_017), ((2030, 12, 31), 22_279), ((2024, 2, 29), 19_782)]
        {
            assert_eq!(days(date.0, date.1, date.2), count, "{date:?}");
        }
    }
}
