//! Describes the keys that groups have in common with recipes.

use serde_json::{Value, json};

use super::{Annotate as _, Entries, entries, flag, number, object, one_or_many, reference, text, time, written};

const SHA256: &str = "5891b5b522d5df086d0ff0b110fbd9d21bb4fc7163af34d08286a2e846f6be03";
const COMMIT: &str = "ce013625030ba8dba906f756967f9e9ca394464a";

pub(super) fn references() -> Entries {
    crate::NODE_SETTINGS.into_iter().map(|key| (key.to_owned(), reference(key))).collect()
}

pub(super) fn definitions() -> Entries {
    let file = [content(), other_paths(), downloads(), step()].into_iter().flatten().collect();
    let package = json!({"anyOf": [{"type": ["string", "number", "array", "null"]}, object("", package())]});
    let users = json!({
        "description": "Accounts by name, with `when`, `each` and the keys that `users` has in cloud-config",
        "type": ["object", "array", "string", "null"],
    });
    let reloads = json!({
        "description": "Commands that run when their files have changed",
        "type": ["array", "string", "null"],
        "items": of_step(reload()),
    });
    entries([
("repositories", by_name("Repositories of apt, by name", &of_step(repository())).example(json!({"vendor": {"source": "https://example.org/debian stable main", "key": "https://example.org/key.asc"}}))),
("packages", one_or_many("Packages, each as `NAME` or `NAME=VERSION`; a version is held", package).example(json!(["htop", {"name": "snapd", "absent": true}]))),
("users", users.example(json!({"anna": {"groups": ["adm"]}}))),
("filesystems", by_name("Entries of fstab, by mount point", &object("", file_system())).example(json!({"/data": {"device": "LABEL=data"}}))),
("files", by_name("What each node has at these paths", &json!({"anyOf": [text("The text of the file"), object("", file)]})).example(json!({"/etc/motd": "Welcome to {{ node.name }}\n"}))),
("ensure", by_name("Tests by name, each with a command that makes it pass", &of_step(ensure())).example(json!({"locale": {"test": "locale -a | grep de_DE", "command": "locale-gen"}}))),
("units", by_name("Units of systemd, by name", &of_step(unit())).example(json!({"apt-daily.timer": {"state": "masked"}}))),
("reload", reloads.example(json!([{"name": "app", "files": ["/etc/app.conf"], "command": "app check"}]))),
("data", by_name("Lasting data by name; it protects the machines, and nothing that uses it starts without it", &object("", data())).example(json!({"uploads": {"paths": "/srv/uploads"}}))),
])
}

fn data() -> Entries {
    let kind = json!({"description": "Whether a node has the only copy, or each node of the group has one", "enum": ["unique", "replicated"]});
    let owners =
        json!({"description": "By what a restore finds the owners of its files", "enum": ["names", "numbers"]});
    entries([
        ("paths", texts("Its folders").example("/srv/uploads")),
        ("kind", kind.defaults_to("unique").example("replicated")),
        ("units", texts("The units that use it; without this key, those of the group and of `all`").example("nginx")),
        ("services", texts("The services that use it; without this key, all on the node").example("site")),
        (
            "save",
            text("Writes a consistent copy into `$MUSTER_BACKUP_FOLDER`, which is backed up instead of the paths")
                .example("app dump \"$MUSTER_BACKUP_FOLDER\""),
        ),
        ("load", text("Replaces the data by what `save` has written").example("app load \"$MUSTER_BACKUP_FOLDER\"")),
        (
            "verify",
            text("Checks a test restore, without touching the live data")
                .example("test -s \"$MUSTER_RESTORED/srv/uploads/index\""),
        ),
        ("identity", text("Prints a line that changes when the data is created anew").example("cat /srv/uploads/id")),
        (
            "copy",
            texts("The paths that backups copy; default: `paths`, or none with `save`")
                .example("/srv/uploads/originals"),
        ),
        ("exclude", texts("Patterns of restic for what they leave out").example("*.tmp")),
        ("live", flag("Whether the copied paths are restored while the software runs").example(true)),
        ("owners", owners.defaults_to("names").example("numbers")),
        ("may_shrink", flag("Whether it is normal that more than half of it goes").example(true)),
        ("no_backup", text("Why it is not backed up").example("it is copied from the archive")),
    ])
}

fn by_name(description: &str, entry: &Value) -> Value {
    json!({"description": description, "type": ["object", "null"], "additionalProperties": entry})
}

fn of_step(keys: Entries) -> Value {
    object("", keys.into_iter().chain(step()).collect())
}

fn texts(description: &str) -> Value {
    one_or_many(description, json!({"type": ["string", "number", "boolean"]}))
}

fn selection() -> Entries {
    entries([
("each", json!({"description": "Repeats the entry for each `item` of a list or mapping", "type": ["array", "object", "string"]}).example(json!(["shop"]))),
("when", texts("A variable or an expression that switches the entry on; of a list, all must hold").example("has_gpu")),
])
}

fn step() -> Entries {
    let mut all = selection();
    all.extend(entries([
        ("timeout", time("How long its download, installation or command may take").example("1h")),
        (
            "irreversible",
            text("Why reverting it could lose data; the plan marks it").example("it migrates the database"),
        ),
    ]));
    all
}

fn content() -> Entries {
    entries([
        ("content", text("The text of the file").example("Welcome\n")),
        ("absent", flag("Whether the file is deleted, and not written").defaults_to(false).example(true)),
        ("source", text("A file or folder next to this one, which is copied").example("app.conf")),
        (
            "follow_links",
            flag("Whether the links within a copied folder become copies of their targets")
                .defaults_to(false)
                .example(true),
        ),
        (
            "template",
            text("A template or folder of templates next to this file, which is rendered").example("app.conf.j2"),
        ),
        (
            "mode",
            written(
                "Octal permissions; without them, a file that an existing host has keeps its own",
                "^(0o)?[0-7]{3,4}$",
            )
            .defaults_to("0644")
            .example("0600"),
        ),
        ("owner", text("A user, or a user and a group").defaults_to("root").example("www-data:www-data")),
        ("validate", text("A command that must accept the new file before it is installed").example("nginx -t")),
        (
            "verbatim",
            flag("Whether a content that looks like a mistake, such as a path, is meant")
                .defaults_to(false)
                .example(true),
        ),
        ("once", flag("Whether the file is written only if it is missing").defaults_to(false).example(true)),
        ("changed_by_commands", flag("Whether commands are meant to change the file").defaults_to(false).example(true)),
    ])
}

fn other_paths() -> Entries {
    let rule = entries([
        ("line", text("The line, or several that belong together").example("uri ldap://ldap1")),
        ("match", text("A regular expression for the line that it replaces").example("^uri ")),
        (
            "groups",
            flag("Whether `line` has groups of `match`, as `\\1`; it is then never added")
                .defaults_to(false)
                .example(true),
        ),
        ("key", text("The name of a setting").example("port")),
        ("value", text("The value of `key`").example(5433)),
        ("separator", text("What a new line has between `key` and `value`").defaults_to("=").example(" ")),
        ("section", text("Only lines below this `[section]` count; a missing one is added").example("Journal")),
        ("before", text("Only lines before the first match of this expression count").example("^exit")),
        ("after", text("A new line follows the last match of this expression").example("^#Port")),
        ("absent", flag("Whether such lines are deleted").defaults_to(false).example(true)),
    ]);
    entries([
        ("folder", flag("Whether it is a folder").example(true)),
        ("create", flag("Whether a missing file is created for its `lines`").defaults_to(false).example(true)),
        ("link", text("The target of a symbolic link").example("cuda-12.4")),
        (
            "lines",
            one_or_many(
                "Lines of an existing file",
                json!({"anyOf": [{"type": ["string", "number", "null"]}, object("", rule)]}),
            )
            .example(json!(["* soft memlock unlimited"])),
        ),
    ])
}

fn pinned_file() -> Entries {
    entries([
        ("url", text("The address of a download").example("https://example.org/tool")),
        ("sha256", text("The checksum of the download").example(SHA256)),
    ])
}

fn downloads() -> Entries {
    let options = entries([
        ("strip", number("How many leading folders are removed from each path", 0).defaults_to(0).example(1)),
        ("limit", text("The most that it may unpack to").defaults_to("8G").example("20G")),
    ]);
    let unpack = json!({
        "description": "Whether the download is a tar or zip archive that is unpacked into this folder",
        "anyOf": [{"type": "boolean"}, object("", options)],
    });
    let mut all = pinned_file();
    all.extend(entries([
        ("unpack", unpack.example(true)),
        ("git", text("The address of a git repository").example("https://example.org/app.git")),
        ("commit", text("The whole id of the commit whose files the folder gets").example(COMMIT)),
        ("pip", texts("The requirements of a virtual environment of Python").example(json!(["httpie==3.2.4"]))),
    ]));
    all
}

fn package() -> Entries {
    let mut all = pinned_file();
    all.extend(selection());
    all.extend(entries([
        ("name", text("The name of the package").example("driver")),
        ("version", text("Its version, in which `*` stands for any text").example("535.*")),
        ("hold", flag("Whether updates leave a package with a version alone").defaults_to(true).example(false)),
        ("absent", flag("Whether it is removed").defaults_to(false).example(true)),
    ]));
    all
}

fn repository() -> Entries {
    entries([
        (
            "source",
            text("Required. What follows `deb` in a sources.list").example("https://example.org/debian stable main"),
        ),
        (
            "key",
            text("Required. Its signing key: a file next to this one, or an https URL")
                .example("https://example.org/key.asc"),
        ),
        ("packages", texts("Packages that get the repository's version").example(json!(["tool"]))),
    ])
}

fn file_system() -> Entries {
    let mut all = selection();
    all.extend(entries([
        ("device", text("Required. What is mounted").example("files:/srv/data")),
        ("type", text("The type of the file system").defaults_to("auto").example("nfs")),
        ("options", text("The options of the mount").defaults_to("defaults,nofail").example("ro,nofail")),
        ("pass", number("The order of its check at a boot; 0 for none", 0).defaults_to(2).example(0)),
    ]));
    all
}

fn ensure() -> Entries {
    entries([
        (
            "test",
            texts("Required. A command that changes nothing, and succeeds if nothing is to do")
                .example("psql wiki -c ''"),
        ),
        ("command", texts("Required. The command that runs if the test fails").example("createdb wiki")),
        ("undo", texts("The command that takes it back when the entry leaves the file").example("dropdb wiki")),
        ("user", text("The account that runs these commands").defaults_to("root").example("postgres")),
        (
            "env",
            json!({"description": "Their variables, which may hold secrets", "type": ["object", "string"]})
                .example(json!({"PGPORT": 5433})),
        ),
        ("after", text("An entry of `units` that starts first").example("postgresql")),
        ("before", text("An entry of `units` that waits for it").example("wiki")),
    ])
}

fn reload() -> Entries {
    let on_remove =
        json!({"description": "Whether it runs once more when it leaves with its files", "enum": ["run", "skip"]});
    entries([
        ("name", text("Required. A name for plans and logs").example("aliases")),
        (
            "files",
            texts("Required. Paths of `files`, or folders above them, whose changes make it run")
                .example(json!(["/etc/aliases"])),
        ),
        ("command", text("Required. A shell command that is safe to repeat").example("newaliases")),
        ("after", text("An entry of `units` that starts or restarts first").example("postgresql")),
        ("undo", text("The command that takes it back when the entry leaves the file").example("rm /etc/aliases.db")),
        ("on_remove", on_remove.defaults_to("run").example("skip")),
    ])
}

fn unit() -> Entries {
    entries([
        (
            "state",
            text("`running` and enabled, `stopped` and disabled, or `masked`")
                .defaults_to("running")
                .example("stopped"),
        ),
        (
            "files",
            texts("Paths of `files`, or folders above them, whose changes restart it")
                .example(json!(["/etc/app.conf"])),
        ),
        ("on_change", text("`restart` or `reload`").defaults_to("restart").example("reload")),
        ("before", text("A command that runs before Muster starts or reloads it").example("nginx -t")),
    ])
}
