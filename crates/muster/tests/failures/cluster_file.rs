//! The page about the keys of a cluster file: `muster validate` accepts each example.

use muster_testkit::{Sandbox, program};

const PAGE: &str = include_str!("../../../../docs/reference/cluster-file.md");

/// Where the keys of a table belong, and what else a mapping there requires.
struct KeyContext {
    heading: &'static str,
    /// Contains `@` in the place of the example.
    text: &'static str,
    required: &'static [&'static str],
}

const fn place(heading: &'static str, text: &'static str, required: &'static [&'static str]) -> KeyContext {
    KeyContext { heading, text, required }
}

/// The beginning of a file with all that the examples of services refer to.
macro_rules! services {
    () => {
        "cluster: demo\nsecrets: { token: env:TOKEN }\ngroups: { head: { count: 3 }, compute: {}, front: {}, witness: {} }\n\
         services:\n  db: { command: make }\n  backup: { command: make }\n"
    };
}

macro_rules! backup_secrets {
    () => {
        "cluster: demo\ngroups: { web: {} }\nsecrets: { vault: env:A, nas_key: env:B, s3_id: env:C, s3_key: env:D }\n"
    };
}

/// Keys of a table that require other keys than the rest of it.
const REQUIRED_INSTEAD: [(&str, &[&str], &[&str]); 11] = [
    (
        "`backup`",
        &["access_key", "secret_key", "region"],
        &["to: s3://lab", "password: vault", "access_key: s3_id", "secret_key: s3_key"],
    ),
    ("`all.data.*`", &["save", "load"], &["paths: /srv/uploads", "save: make", "load: make"]),
    ("`services.*`", &["unit", "ocf"], &[]),
    ("`all.files.*`", &["absent", "source", "template", "folder", "link", "lines", "pip"], &[]),
    ("`all.files.*`", &["url", "sha256", "unpack", "timeout", "irreversible"], &["url: URL", "sha256: SUM"]),
    ("`all.files.*`", &["git", "commit"], &["git: URL", "commit: ce013625030ba8dba906f756967f9e9ca394464a"]),
    ("`all.files.*.lines`", &["key", "value", "separator"], &["key: port", "value: 1"]),
    ("`all.packages`", &["url", "sha256"], &["name: tool", "url: URL", "sha256: SUM"]),
    ("`all.files.*`", &["create"], &["lines: [text]"]),
    ("`all.files.*.lines`", &["groups"], &["line: text", "match: old"]),
    ("`all.packages`", &["hold"], &["name: tool", "version: '1'"]),
];

/// Those in groups are entries of a group.
const PLACES: [KeyContext; 47] = [
    place("Top level", "@", &["cluster: demo", "groups: { web: {} }"]),
    place("`healing`", "cluster: demo\ngroups: { web: {} }\nhealing: { @ }", &[]),
    place("`secrets.*`", "cluster: demo\ngroups: { web: {} }\nsecrets: { token: { @ } }", &[]),
    place(
        "`admit[]`",
        "cluster: demo\ngroups: { monitor: { ports: [9090] } }\nadmit: [{ @ }]",
        &["port: 9090", "from: everybody"],
    ),
    place("`gossip`", "cluster: demo\ngroups: { web: {} }\ngossip: { @ }", &[]),
    place("`services.*`", concat!(services!(), "  app: { @ }"), &["command: make"]),
    place("`services.*.limits`", concat!(services!(), "  app: { command: make, limits: { @ } }"), &[]),
    place("`services.*.check`", concat!(services!(), "  app: { command: make, check: { @ } }"), &[]),
    place(
        "`services.*.balancer`",
        concat!(services!(), "  app: { command: make, balancer: { @ } }"),
        &["nodes: front-1", "listen: 80", "port: 8080"],
    ),
    place("`failover`", concat!(services!(), "failover: { @ }"), &[]),
    place(
        "`volumes.*`",
        "cluster: demo\nprovider: qemu\ngroups: { store: {}, compute: {} }\nvolumes: { scratch: { @ } }",
        &["mount: /srv/work"],
    ),
    place("`vpn`", "cluster: demo\ngroups: { gate: {} }\nvpn: { @ }", &["hub: gate"]),
    place(
        "`schedules.*`",
        "cluster: demo\ngroups: { web: {} }\nschedules: { nightly: { @ } }",
        &["cron: '@daily'", "command: make"],
    ),
    place("`notify`", "cluster: demo\ngroups: { web: {} }\nnotify: { @ }", &[]),
    place(
        "`notify.mail`",
        "cluster: demo\ngroups: { web: {} }\nsecrets: { smtp: env:SMTP }\nnotify: { mail: { @ } }",
        &["to: ada@example.org", "server: smtp://mail", "user: ada", "password: smtp"],
    ),
    place("`notify.heartbeat`", "cluster: demo\ngroups: { web: {} }\nnotify: { heartbeat: { @ } }", &["url: URL"]),
    place("`backup`", concat!(backup_secrets!(), "backup: { @ }"), &["to: sftp://nas/lab", "password: vault"]),
    place("`backup.keep`", concat!(backup_secrets!(), "backup: { to: /mnt, password: vault, keep: { @ } }"), &[]),
    place("`groups.*`", "@", &[]),
    place("`groups.*.size`", "size: { @ }", &[]),
    place("`groups.*.rollout`", "rollout: { @ }", &[]),
    place("`groups.*.cloud_init`", "cloud_init: { @ }", &[]),
    place("`groups.*.cloud_init.runcmd[]`", "cloud_init: { runcmd: [{ @ }] }", &["command: make"]),
    place("`groups.*.cloud_init.muster`", "cloud_init: { muster: { @ } }", &[]),
    place(
        "`groups.*.cloud_init.muster.reload[]`",
        "cloud_init: { muster: { reload: [{ @ }] } }",
        &["name: app", "files: [/etc/app.conf]", "command: make"],
    ),
    place("`groups.*.health`", "health: { @ }", &[]),
    place("`groups.*.health.mysqldbs[]`", "health: { mysqldbs: [{ @ }] }", &["name: app", "user: web", "pass: text"]),
    place("`groups.*.count`", "count: { @ }", &[]),
    place("`groups.*.hosts`", "hosts: [{ @ }]", &["address: n1"]),
    place("`groups.*.worker`", "worker: { @ }", &[]),
    place("`groups.*.scale`", "scale: { @ }", &["by: queue", "max: 9"]),
    place("`all`", "cluster: demo\ngroups: { web: { files: { /etc/app.conf: text } } }\nall: { @ }", &[]),
    place("`all.files.*`", "files: { /etc/app.conf: { @ } }", &["content: text"]),
    place("`all.files.*.lines`", "files: { /etc/app.conf: { lines: [{ @ }] } }", &["line: text"]),
    place("`all.files.*.unpack`", "files: { /opt/app: { url: URL, sha256: SUM, unpack: { @ } } }", &[]),
    place("`all.repositories.*`", "repositories: { vendor: { @ } }", &["source: URL stable main", "key: URL"]),
    place("`all.packages`", "packages: [{ @ }]", &["name: tool"]),
    place("`all.filesystems.*`", "filesystems: { /data: { @ } }", &["device: /dev/sdb"]),
    place(
        "`all.ensure.*`",
        "units: { postgresql: {}, wiki: {} }, ensure: { built: { @ } }",
        &["test: make -q", "command: make"],
    ),
    place("`all.units.*`", "units: { app: { @ } }", &[]),
    place(
        "`all.reload[]`",
        "files: { /etc/aliases: text }, units: { postgresql: {} }, reload: [{ @ }]",
        &["name: aliases", "files: [/etc/aliases]", "command: make"],
    ),
    place("`all.data.*`", "data: { uploads: { @ } }", &["paths: /srv/uploads"]),
    place("`groups.*.publish`", "publish: { @ }", &["port: 80"]),
    place("`groups.*.mounts.*`", "mounts: { /srv/site: { @ } }", &["from: ./site"]),
    place("`groups.*.certificates.*`", "certificates: { www: { @ } }", &["ca: lab", "path: /etc/ssl/www"]),
    place("`groups.*.on_failure`", "on_failure: { @ }", &[]),
    place("`groups.*.variants[]`", "variants: [{ @ }]", &[]),
];

/// The examples of all tables, each with its place.
fn examples() -> Vec<(&'static KeyContext, &'static str)> {
    let mut found = Vec::new();
    let mut heading = "";
    for line in PAGE.lines() {
        heading = line.strip_prefix("## ").unwrap_or(heading);
        let Some((_, example)) = line.strip_suffix("` |").and_then(|line| line.rsplit_once("| `")) else { continue };
        let place = PLACES.iter().find(|place| place.heading == heading);
        found.push((place.unwrap_or_else(|| panic!("add {heading} to PLACES")), example));
    }
    found
}

/// The example in its place, with the required keys that it does not have itself.
fn complete(place: &KeyContext, example: &str, separator: &str) -> String {
    fn key(entry: &str) -> &str {
        entry.split_once(':').map_or(entry, |(key, _)| key)
    }
    let example = example.replace("params:", "ocf: heartbeat:Dummy, params:");
    let volumes =
        if place.heading == "`services.*`" { "container: redis, volumes:" } else { "provider: qemu\nvolumes:" };
    let example = example.replace("backup: { to:", "secrets: { vault: env:VAULT }\nbackup: { to:");
    let example = &example.replace("volumes:", volumes).replace("vpn: { hub: gate }", "vpn: { hub: web }");
    let instead =
        REQUIRED_INSTEAD.iter().find(|(heading, keys, _)| *heading == place.heading && keys.contains(&key(example)));
    let required = instead.map_or(place.required, |(_, _, required)| required);
    let others = required.iter().filter(|other| key(other) != key(example)).copied();
    let text = place.text.replace('@', &others.chain([example.as_str()]).collect::<Vec<_>>().join(separator));
    let text = text.replace("{ web: {} }\nadmit:", "{ web: { ports: [9090] } }\nadmit:");
    text.replace("\\|", "|").replace(": URL", ": https://example.org/tool").replace("SUM", &"ab".repeat(32))
}

#[test]
fn each_example_of_the_keys_is_accepted() {
    let sandbox = Sandbox::new(program!());
    for (name, text) in [
        ("common.yaml", "vars: { site: lab }\n"),
        ("app.conf", "text\n"),
        ("app.conf.j2", "{{ node.name }}\n"),
        ("site/index.html", "text\n"),
    ] {
        sandbox.write(name, text);
    }
    let (of_groups, of_files): (Vec<_>, Vec<_>) = examples()
        .into_iter()
        .partition(|(place, _)| ["`groups", "`all."].iter().any(|start| place.heading.starts_with(start)));
    assert!(of_groups.len() > 60 && of_files.len() > 15, "{} and {}", of_groups.len(), of_files.len());
    let separator = |place: &KeyContext| if place.text == "@" { "\n" } else { ", " };
    let mut files: Vec<String> =
        of_files.iter().map(|(place, example)| complete(place, example, separator(place)) + "\n").collect();
    // Groups are checked together. They have what some examples refer to.
    let mut groups =
        "cluster: demo\nvars: { has_gpu: true }\nsecrets: { db_password: env:DB_PASSWORD }\ngroups:\n  db: {}\n"
            .to_owned();
    for (index, (place, example)) in of_groups.iter().enumerate() {
        let entry = complete(place, example, ", ").replace("8080:80", &format!("{}:80", 8000 + index));
        let is_for_metal =
            place.heading == "`groups.*.hosts`" && ["disk:", "loader:"].iter().any(|key| example.starts_with(key));
        let entry = if is_for_metal {
            format!("provider: metal, hosts: [{{ mac: '52:54:00:00:0{}:{:02}', {example} }}]", index / 100, index % 100)
        } else {
            entry
        };
        let file = if entry.starts_with("files:") { "" } else { "files: { /etc/app.conf: text }, " };
        groups.extend([format!("  g{index}: {{ {file}{entry} }}\n")]);
    }
    files.push(groups);
    for text in files {
        sandbox.write("cluster.yaml", &text);
        let output = sandbox.muster(&["validate"]);
        assert!(output.code == 0, "{output}\n{text}");
    }
}
