//! Builds the JSON Schema of cluster files for editors. It accepts everything that the reader accepts. `docs/reference/cluster-file.md` is
//! generated from its descriptions, defaults and examples.

mod node_settings;

use serde_json::{Map, Value, json};

use crate::DEFAULT_PROVIDER;

/// Names that the schema suggests besides the keys.
#[derive(Debug, Clone, Copy)]
pub struct SchemaContext<'a> {
    /// Names of providers; each may have a block of settings.
    pub providers: &'a [&'a str],
    /// Recipes and their roles, for completion; other names are accepted, too.
    pub recipes: &'a [String],
}

/// Returns the schema in JSON Schema draft 7, which editors support best.
pub fn schema(context: &SchemaContext<'_>) -> Value {
    let file = file(context);
    let mut partial = file.clone();
    partial.remove("profiles");
    let mut schema = json!({
        "$schema": "http://json-schema.org/draft-07/schema#",
        "title": "Muster cluster file",
        "type": "object",
        "properties": file,
        "additionalProperties": false,
        "anyOf": [{"required": ["cluster", "groups"]}, {"required": ["include"]}],
        "definitions": {
            "template": {"type": "string", "pattern": r"\{\{|\{%"},
            "partial": {
                "type": "object",
                "properties": partial,
                "patternProperties": {"^keep$": {"type": "boolean"}},
                "additionalProperties": false,
            },
            "group": object("A group of similar nodes; every setting has a default", group(context)),
            "health": object("Checks that must pass before a node is ready; they run on the node itself", health(true))
                .example(json!({"ports": [80], "timeout": "2m"})),
            "cloudInit": json!({
                "description": "Cloud-config: a mapping, a text, or the path of a file that contains it",
                "type": ["object", "string"],
                "properties": cloud_config(),
            }).example(json!({"runcmd": ["mkdir -p /srv/work"]})),
            "vars": json!({"description": "Variables, available in templates as `vars`", "type": ["object", "null"]})
                .example(json!({"partition": "debug"})),
            "size": json!({
                "description": "A provider's machine type, or limits of memory and processors",
                "anyOf": [{"type": "string"}, object("", entries([
                    ("name", text("A provider's machine type").example("m5.large")),
                    ("memory", written("Memory, as in 256M or 1.5G", "^[0-9.]+ *[A-Za-z]*$").example("256M")),
                    ("cpus", number("How many processors a node may use", 0).example(0.5)),
                ]))],
            }).example(json!({"memory": "256M", "cpus": 0.5})),
            "tags": json!({
                "description": "Tags of the machines",
                "type": ["object", "null"],
                "additionalProperties": {"type": ["string", "number", "boolean"]},
            }).example(json!({"owner": "physics"})),
            "on": json!({
                "description": "Event handlers: commands by event type, such as `user:NAME`, `query:NAME` or `member-join`",
                "type": ["object", "null"],
                "additionalProperties": text("A shell command or a script"),
            }).example(json!({"user:deploy": "systemctl restart app"})),
        },
    });
    for (name, definition) in node_settings::definitions() {
        schema["definitions"][name] = definition;
    }
    for name in context.providers {
        let description = format!("Settings of the provider `{name}`");
        schema["definitions"][provider_definition(name)] =
            json!({"description": description, "type": ["object", "null"]});
    }
    schema
}

/// Keys of a cloud-config that Muster adds or extends. All other keys are cloud-init's and are not described here.
fn cloud_config() -> Entries {
    let line =
        json!({"description": "A shell command, or a list of words", "type": ["string", "number", "boolean", "array"]});
    let mut undo = line.clone().example("systemctl stop app");
    undo["description"] = "The command that takes it back when it leaves the file".into();
    let timeout = || {
        let description = "How long it may run before it is killed with all its child processes; the `timeout` of the \
                           group applies if that is longer";
        time(description).defaults_to("10m").example("1h")
    };
    let irreversible = text("Why reverting it could lose data; the plan marks it").example("it migrates the database");
    let command = json!({"type": "object", "required": ["command"], "properties": {
        "command": line.clone().example("make install"),
        "env": json!({
            "description": "Environment variables of the command and its `undo`; they can contain secrets",
            "type": ["object", "null"],
            "additionalProperties": {"type": ["string", "number", "boolean"]},
        }).example(json!({"MYSQL_PWD": "{{ secrets.db_password }}"})),
        "rerun": flag("Whether it runs again after it was changed; with `env`, that is the default").defaults_to(false).example(true),
        "repeat": flag("Whether it runs again when it returns to a machine that has run it").defaults_to(true).example(false),
        "timeout": timeout(),
        "undo": undo.clone(),
        "irreversible": irreversible.clone(),
    }});
    let commands = |description: &str| {
        let items = json!({"anyOf": [&line, &command, {"type": "null"}]});
        json!({"description": description, "type": ["array", "string", "null"], "items": items})
    };
    let files = json!({
        "description": "Files from `write_files` or the group's `files`; the command runs when one of them has changed",
        "type": "array",
        "items": {"type": "string"},
    });
    let reload = object(
        "A command that runs when files have changed",
        entries([
            ("name", text("The name of the step").example("app")),
            ("files", files.example(json!(["/etc/app.conf"]))),
            ("command", line.clone().example("systemctl restart app")),
            ("timeout", timeout()),
            ("undo", undo.clone()),
            (
                "on_remove",
                text("`skip` if it must not run when it leaves together with its files")
                    .defaults_to("run")
                    .example("skip"),
            ),
            ("irreversible", irreversible),
        ]),
    );
    let reload = json!({
        "description": "Commands that run when files have changed",
        "type": ["array", "string", "null"],
        "items": reload,
    });
    let restart = json!([{"name": "app", "files": ["/etc/app.conf"], "command": "systemctl restart app"}]);
    let muster = entries([
        (
            "absent",
            json!({"description": "Files and links that are deleted", "type": ["array", "string", "null"], "items": {"type": "string"}})
                .example(json!(["/etc/nginx/sites-enabled/default"])),
        ),
        (
            "keep_going",
            flag("Whether to continue after a command has failed; files of Occopus do")
                .defaults_to(false)
                .example(true),
        ),
        (
            "prune",
            flag("Whether nodes undo what leaves the file").defaults_to(true).example(false),
        ),
        ("reload", reload.example(restart)),
    ]);
    entries([
        ("runcmd", commands("Commands that run once").example(json!(["mkdir -p /srv/work"]))),
        (
            "bootcmd",
            commands("Commands that run at each boot, written like those of `runcmd`").example(json!(["modprobe nfs"])),
        ),
        ("muster", object("Settings for which cloud-init has no key", muster).example(json!({"keep_going": true}))),
    ])
}

type Entries = Map<String, Value>;

/// Adds annotations for editors and for the page about the keys.
trait Annotate {
    /// The value that applies if the key is missing.
    fn defaults_to(self, value: impl Into<Value>) -> Self;
    /// A valid value.
    fn example(self, value: impl Into<Value>) -> Self;
}

impl Annotate for Value {
    fn defaults_to(mut self, value: impl Into<Value>) -> Self {
        self["default"] = value.into();
        self
    }

    fn example(mut self, value: impl Into<Value>) -> Self {
        self["examples"] = json!([value.into()]);
        self
    }
}

fn entries<const N: usize>(entries: [(&str, Value); N]) -> Entries {
    entries.into_iter().map(|(key, value)| (key.to_owned(), value)).collect()
}

fn object(description: &str, properties: Entries) -> Value {
    let mut object = json!({"type": ["object", "null"], "additionalProperties": false});
    object["properties"] = Value::Object(properties);
    if !description.is_empty() {
        object["description"] = description.into();
    }
    object
}

fn reference(name: &str) -> Value {
    json!({"$ref": format!("#/definitions/{name}")})
}

/// YAML scalars that are read as texts.
fn text(description: &str) -> Value {
    json!({"description": description, "type": ["string", "number", "boolean"]})
}

/// Texts that match a pattern; a template is always accepted.
fn written(description: &str, pattern: &str) -> Value {
    let pattern = format!(r"{pattern}|\{{\{{|\{{%");
    json!({"description": description, "type": ["string", "number"], "pattern": pattern})
}

fn time(description: &str) -> Value {
    written(description, "^[0-9]+$|^([0-9.]+(ms|s|min|m|h|d) *)+$")
}

fn port() -> Value {
    json!({"type": ["integer", "string"], "minimum": 1, "maximum": 65_535, "pattern": r"^[0-9]+$|\{\{|\{%"})
}

/// The schema of a port in a section.
pub fn port_schema(description: &str, example: u16) -> Value {
    number(description, 1).example(example)
}

/// Names of clusters and groups become parts of host names.
const NAME: &str = "^[A-Za-z0-9]([A-Za-z0-9-]{0,61}[A-Za-z0-9])?$";

fn flag(description: &str) -> Value {
    json!({"description": description, "anyOf": [{"type": "boolean"}, reference("template")]})
}

fn number(description: &str, least: u32) -> Value {
    json!({"description": description, "anyOf": [{"type": "number", "minimum": least}, reference("template")]})
}

fn one_or_many(description: &str, one: Value) -> Value {
    let many = json!({"type": "array", "items": &one});
    json!({"description": description, "anyOf": vec![one, many, json!({"type": "null"})]})
}

/// Suggested names; the reader checks any others.
fn words(known: &[impl AsRef<str>]) -> Value {
    let known: Vec<&str> = known.iter().map(AsRef::as_ref).collect();
    json!({"anyOf": [{"enum": known}, {"type": "string"}]})
}

fn blocks(context: &SchemaContext<'_>) -> Entries {
    context.providers.iter().map(|name| ((*name).to_owned(), reference(&provider_definition(name)))).collect()
}

/// The key in `definitions` of a provider's settings.
pub fn provider_definition(provider: &str) -> String {
    format!("provider-{provider}")
}

fn secret() -> Value {
    json!({"anyOf": [
        {"type": "string", "pattern": r"^(env|file|command):.|\{\{"},
        {"type": "object", "minProperties": 1, "maxProperties": 1, "additionalProperties": false, "properties": {
            "env": text("An environment variable").example("DB_PASSWORD"),
            "file": text("A file, relative to the folder of this one").example("keys/db.txt"),
            "command": text("A command line whose output is the secret").example("pass show demo/db"),
        }},
    ]})
}

fn rollout() -> Value {
    let settings = entries([
        ("batch_max", number("How many nodes change at once at most; by default half of the group", 1).example(2)),
        (
            "watch",
            time("How long the first node must stay healthy after a command, reload or restart")
                .defaults_to("5s")
                .example("1m"),
        ),
        (
            "confirm_within",
            time("How long a changed node waits for a new connection before it reverts")
                .defaults_to("1m")
                .example("5m"),
        ),
    ]);
    json!({
        "description": "Whether an edit, or the first run on existing hosts, goes to one node first, and is taken back if it fails; on by default",
        "anyOf": [{"type": "boolean"}, object("", settings)],
    })
    .example(false)
}

fn healing() -> Value {
    let rules = entries([
        (
            "quarantine",
            text("How long a node must not answer before it is healed, if no other source reports a problem")
                .defaults_to("5m")
                .example("15m"),
        ),
        (
            "patience",
            text("How long a node must not answer before it is healed, if its peers also report it as failed")
                .defaults_to("1m")
                .example("2m"),
        ),
        (
            "replacements_per_hour",
            number("How many nodes may get a new machine within an hour", 0).defaults_to(3).example(1),
        ),
    ]);
    json!({
        "description": "How `muster serve` restores missing nodes; `false` leaves them as they are",
        "anyOf": [{"type": "boolean"}, object("", rules)],
    })
    .defaults_to(true)
    .example(json!({"quarantine": "15m"}))
}

fn file(context: &SchemaContext<'_>) -> Entries {
    let providers = "Providers of the machines, in order of preference; the first one that is available is used";
    let mut all = entries([
        (
            "cluster",
            written("Required. The name of the cluster: letters, digits and dashes", NAME).example("demo"),
        ),
        (
            "provider",
            one_or_many(providers, words(context.providers)).defaults_to(DEFAULT_PROVIDER).example("docker"),
        ),
        ("vars", reference("vars")),
        ("edition", json!({
            "description": "Has no effect; you can remove it",
            "enum": [crate::edition::VALUE, crate::edition::VALUE.to_string(), null],
        }).example(crate::edition::VALUE)),
        ("confirm_undo", flag("Ask before a plan undoes somebody else's newer version").defaults_to(true).example(false)),
        ("node_names", json!({
            "description": "With `hosts`, new nodes of groups with `hosts` are named after their hosts; existing nodes keep their names",
            "enum": ["groups", "hosts", null],
        }).defaults_to("groups").example("hosts")),
        ("expires", text("Remove the cluster this long after the last `muster up`").example("8h")),
        ("idle", text("Remove the cluster after it was unused for this long").example("1h")),
        ("healing", healing()),
("all", object("Settings for all groups; an entry of a group replaces the one with its name", node_settings::references()).example(json!({"packages": ["htop"]}))),
        (
            "secrets",
            json!({
                "description": "Sources of secrets (`env:`, `file:` or `command:`) by the names that templates use",
                "type": ["object", "null"],
                "additionalProperties": secret(),
            })
            .example(json!({"db_password": "env:DB_PASSWORD"})),
        ),
        (
            "include",
            one_or_many(
                "Files that this one is based on; values in this file override theirs",
                json!({"type": "string"}),
            )
            .example("common.yaml"),
        ),
        (
            "profiles",
            json!({
                "description": "Settings that override the others if `--profile NAME` is given; each profile may have all keys of a file, and `keep: true`, with which `up` refuses to drop it",
                "type": ["object", "null"],
                "additionalProperties": reference("partial"),
            })
            .example(json!({"small": {"groups": {"web": {"count": 1}}}})),
        ),
        ("on", reference("on")),
        (
            "groups",
            json!({
                "description": "Required. Groups of nodes, by name",
                "type": "object",
                "minProperties": 1,
                "propertyNames": {"pattern": NAME},
                "additionalProperties": reference("group"),
            })
            .example(json!({"web": {"recipe": "hello", "count": 3}})),
        ),
    ]);
    all.extend(blocks(context));
    all
}

fn group(context: &SchemaContext<'_>) -> Entries {
    let variant = object("", variant(context));
    let recipe = one_or_many("The recipes that configure the nodes, or roles of recipes", words(context.recipes))
        .example("hello");
    let mut all = self::variant(context);
    all.extend(node_settings::references());
    all.extend(entries([
        ("recipe", recipe),
        ("count", count()),
        ("hosts", hosts()),
        ("spares", number("How many of the last `hosts` are kept as replacements", 0).defaults_to(0).example(0)),
        ("needs", one_or_many("Groups that must be ready first", json!({"type": "string"})).example(json!(["db"]))),
        (
            "agent",
            flag("Whether the nodes run an agent; no provider supports `false` yet").defaults_to(true).example(true),
        ),
        ("worker", worker()),
        ("scale", scale()),
        ("vars", reference("vars")),
        ("on", reference("on")),
        ("ports", ports("Ports on which the nodes listen, available in templates as `groups.NAME.ports`")),
        ("publish", publish()),
        ("mounts", mounts()),
        ("certificates", certificates()),
        ("on_failure", on_failure()),
        ("rollout", rollout()),
        (
            "node_prefix",
            text("Replaces the group's name in the names of its nodes; with its former name here, a renamed group keeps its machines")
                .example("front"),
        ),
        (
            "keep",
            flag("Whether the machines hold data, so that they are replaced or removed only with --allow-destroy=NODE; by default as in the recipe")
                .example(true),
        ),
        (
            "disposable",
            flag("Whether healing may delete the disk of a machine that restarts do not help; groups with `scale` always allow that")
                .defaults_to(false)
                .example(true),
        ),
        (
            "timeout",
            time("How long the configuration of a node may take; without it, a node also fails if it hangs while most of its group are ready")
                .defaults_to("30m")
                .example("10m"),
        ),
        (
            "variants",
            json!({
                "description": "Alternative definitions of the nodes: the first one whose provider is available is used, and its values override those of the group. \
                                Each may have the keys `provider`, `image`, `size`, `tags`, `cloud_init`, `health` and settings of providers",
                "type": ["array", "null"],
                "items": variant,
            })
            .example(json!([{"provider": "docker", "image": "debian:12"}, {"provider": "local"}])),
        ),
        (
            "filter",
            json!({"description": "Keys and values that a variant must have to be selected", "type": "object"})
                .example(json!({"provider": "local"})),
        ),
    ]));
    all
}

fn hosts() -> Value {
    let forms =
        [json!({"type": "string"}), object("", host()), object("Hosts from a list of another tool", inventory())];
    one_or_many("Existing machines, instead of `count`: names, sets of names, or mappings", json!({"anyOf": forms}))
        .example(json!(["n[01-16].example.org"]))
}

fn count() -> Value {
    let bounds = entries([
        ("min", number("How many nodes `up` creates", 0).defaults_to(1).example(2)),
        ("max", number("Maximum for `scale`; by default the same as `min`", 1).example(10)),
    ]);
    json!({
        "description": "How many nodes: a number, or a range such as 2..10 for `muster scale`",
        "anyOf": [
            {"type": "integer", "minimum": 1},
            written("A range", "^ *[0-9]+ *([.][.] *[0-9]+ *)?$"),
            object("", bounds),
        ],
    })
    .defaults_to(1)
    .example("2..10")
}

fn worker() -> Value {
    let queues = one_or_many("Run only tasks of these queues", json!({"type": "string"})).example(json!(["render"]));
    json!({
        "description": "Whether the nodes run tasks from the queue of `muster serve`: all tasks, or those of some queues",
        "anyOf": [{"type": "boolean"}, object("", entries([("queues", queues)]))],
    })
    .defaults_to(false)
    .example(true)
}

fn scale() -> Value {
    let settings = entries([
        (
            "by",
            json!({"description": "Required. Scale with the queued tasks, whose workers the nodes then are, or with the jobs of Slurm", "enum": ["queue", "slurm"]})
                .example("queue"),
        ),
        ("deadline", text("Time within which all queued tasks should be finished").example("2h")),
        ("idle", text("How long unused nodes are kept").defaults_to("5m").example("1h")),
        ("min", number("Minimum number of nodes, instead of a range in `count`", 0).example(0)),
        ("max", number("Maximum number of nodes", 1).example(20)),
    ]);
    object("How the number of nodes is chosen within the range of `count`", settings)
        .example(json!({"by": "queue", "min": 0, "max": 20}))
}

fn publish() -> Value {
    let settings = entries([
        ("port", text("Required. A port of this machine and a port of the nodes").example("8080:80")),
        (
            "anyone",
            flag("Whether all users of this machine may use it, not only you and root")
                .defaults_to(false)
                .example(true),
        ),
    ]);
    let one = json!({"anyOf": [
        {"type": "integer", "minimum": 1, "maximum": 65535},
        {"type": "string"},
        object("", settings),
    ]});
    one_or_many("Ports of this machine that are forwarded to the nodes in rotation", one).example(json!(["8080:80"]))
}

fn mounts() -> Value {
    let settings = entries([
        ("from", text("Required. The folder, relative to that of this file").example("./site")),
        ("write", flag("Whether nodes may write to it").defaults_to(false).example(true)),
    ]);
    json!({
        "description": "Folders of this machine that are mounted on the nodes, by mount point",
        "type": ["object", "null"],
        "additionalProperties": {"anyOf": [text("The folder, mounted read-only"), object("", settings)]},
    })
    .example(json!({"/srv/site": "./site"}))
}

fn certificates() -> Value {
    let choice = |description, known: [&str; 3]| described(description, json!({"enum": known})).defaults_to(known[0]);
    let names = one_or_many("Host names and addresses; by default those of the node", json!({"type": "string"}));
    let settings = entries([
        ("ca", text("Required. The name of a CA of `muster ca`").example("lab")),
        ("path", text("Required. The folder on the nodes").example("/etc/ssl/www")),
        (
            "type",
            choice("For TLS, for sshd, or only the CA and its revocation list", ["tls", "ssh", "trust"]).example("tls"),
        ),
        ("names", names.example(json!(["www.lab.example", "{{ node.address }}"]))),
        ("key", choice("The type of the key, which the node creates", ["p256", "rsa", "rsa4096"]).example("p256")),
        ("owner", text("The user, or the user and the group, that may read the key").example("www-data")),
        ("reload", text("A command that runs when the files have changed").example("systemctl reload nginx")),
        ("lifetime", time("By default 90 days if a controller renews it, otherwise a year").example("30d")),
    ]);
    json!({
        "description": "Certificates of named CAs, which each node gets for a key of its own, by name",
        "type": ["object", "null"],
        "additionalProperties": object("", settings),
    })
    .example(json!({"www": {"ca": "lab", "path": "/etc/ssl/www"}}))
}

fn on_failure() -> Value {
    let retry = number("How many times the configuration is retried, 10 at most", 1).example(3);
    json!({
        "description": "What happens to a node that has failed: `keep` leaves it for inspection, `retry` configures it once more, \
                        `replace` gives it a new machine, `rollback` removes what the run has added to the group",
        "anyOf": [
            {"enum": ["keep", "retry", "replace", "rollback"]},
            reference("template"),
            object("", entries([("retry", retry)])),
        ],
    })
    .defaults_to("keep")
    .example("replace")
}

fn variant(context: &SchemaContext<'_>) -> Entries {
    let providers = one_or_many("As `provider` of the file, for this group", words(context.providers));
    let mut all = entries([
        ("provider", providers.example("docker")),
        ("image", text("The image of the machines; the default depends on the provider").example("debian-12")),
        ("size", reference("size")),
        ("tags", reference("tags")),
        ("cloud_init", reference("cloudInit")),
        ("health", reference("health")),
    ]);
    all.extend(blocks(context));
    all
}

fn host() -> Entries {
    entries([
        (
            "address",
            text("An IP address or a host name. Required, except with the provider `metal`").example("10.0.0.9"),
        ),
        ("user", text("The user to log in as; by default, the settings of `ssh` decide").example("admin")),
        ("port", described("The port of the host's SSH server", port()).example(2222)),
        ("key", text("A file with the private key for the log-in").example("~/.ssh/lab")),
        ("jump", text("Jump hosts, as in `ProxyJump` of ssh").example("gate.example.org")),
        (
            "mac",
            text("For the provider `metal`: the MAC address of the card that it boots from")
                .example("52:54:00:12:34:56"),
        ),
        (
            "bmc",
            json!({"description": "For the provider `metal`: the management controller that switches it on and off"})
                .example("redfish://10.0.1.9"),
        ),
        (
            "disk",
            text("For the provider `metal`: the serial number or WWN of the disk for its system").example("S4EVNX0N"),
        ),
        ("node", text("The name of its node; with it, a host moves to another group as it is").example("front-2")),
        ("loader", text("For the provider `metal`: replaces `loader` of its group").example("ipxe")),
        ("vars", reference("vars")),
        (
            "capabilities",
            one_or_many("Capabilities of the machine; not used yet", json!({"type": "string"})).example(json!(["gpu"])),
        ),
    ])
}

fn described(description: &str, mut schema: Value) -> Value {
    schema["description"] = description.into();
    schema
}

fn ports(description: &str) -> Value {
    one_or_many(description, port()).example(json!([80]))
}

fn inventory() -> Entries {
    entries([
        (
            "inventory",
            text(
                "Required. A file or folder with an Ansible inventory, a CSV file, or a node list of sirikata-cluster",
            )
            .example("hosts.ini"),
        ),
        (
            "group",
            text("A group of the inventory, or a pattern such as `web:!web-3`").defaults_to("all").example("core"),
        ),
        (
            "ignore",
            one_or_many(
                "Settings and encrypted files of the inventory that Muster cannot use, and does not need",
                text("A name as in the message about it"),
            )
            .example(json!(["StrictHostKeyChecking"])),
        ),
        (
            "names",
            text("For a table of machines: the title of the column with the names of their nodes").example("Label"),
        ),
    ])
}

fn health(whole: bool) -> Entries {
    let login = entries([
        ("name", text("Required. The database").example("app")),
        ("user", text("Required. The user to log in as").example("web")),
        ("pass", text("Required. The password").example("{{ secrets.db_password }}")),
    ]);
    let databases = json!({
        "description": "MySQL or MariaDB databases that must accept a login",
        "type": ["array", "null"],
        "items": object("", login),
    });
    let urls = one_or_many("URLs of web pages that must answer", written("A URL", "^https?://[^/]"));
    let mut all = entries([
        ("ping", flag("Whether the node must answer a ping").defaults_to(false).example(true)),
        ("ports", ports("TCP ports that must accept connections")),
        ("urls", urls.example("http://{{ node.address }}/")),
        ("mysqldbs", databases.example(json!([{"name": "app", "user": "web", "pass": "{{ secrets.db_password }}"}]))),
        ("timeout", time("How long a check may keep failing").defaults_to("1m").example("5m")),
        (
            "for",
            time("How long a check must pass without interruption before the node is ready")
                .defaults_to("0s")
                .example("3s"),
        ),
    ]);
    if whole {
        let command = json!({"type": ["string", "array"], "items": {"type": ["string", "number", "boolean"]}});
        let commands = json!({"type": ["array", "null"], "items": &command});
        let outside = "Checks that run on the owner's machine, with the keys `ping`, `ports`, `urls`, `mysqldbs`, `timeout` and `for`";
        all.extend(entries([
            ("agent", flag("Whether the agent must answer").defaults_to(true).example(true)),
            (
                "command",
                described("A shell command, or a list of words, that must succeed", command)
                    .example("test -e /etc/motd"),
            ),
            (
                "commands",
                described("Several such commands", commands).example(json!(["test -d /srv", ["pgrep", "nginx"]])),
            ),
            ("outside", object(outside, health(false)).example(json!({"ports": [80]}))),
        ]));
    }
    all
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use muster_doc::read::Findings;
    use muster_doc::{SourceMap, Tree, codes, parse};

    use super::*;
    use crate::{Context, DEFAULT_TIMEOUT, GroupSpec, read, read_health};

    fn tree(text: &str) -> Tree {
        parse(&mut SourceMap::default(), "c.yaml", text).0.expect("a document")
    }

    /// Returns the keys that the reader accepts at the position of `@`. For an unknown key, the reader suggests some of the
    /// keys that are not set yet; this repeats until it suggests no new ones.
    fn accepted_keys(text: &str) -> BTreeSet<String> {
        let mut known = BTreeSet::new();
        loop {
            let there = known.iter().map(|key| format!(", {key}: ~")).collect::<Vec<_>>().concat();
            let text = text.replace('@', &format!("zzqq: ~{there}"));
            let mut sources = SourceMap::default();
            let tree = parse(&mut sources, "c.yaml", &text).0.expect("a document");
            let (_, found) = read(&tree, &Context { providers: &["local"] });
            let found = found.iter().find(|found| found.code == codes::READ_UNKNOWN_KEY).expect("an unknown key");
            let before = known.len();
            known.extend(found.hint.split('`').skip(1).step_by(2).map(str::to_owned));
            if known.len() == before {
                return known;
            }
        }
    }

    #[test]
    fn the_schema_has_the_keys_that_the_reader_accepts() {
        let schema = schema(&SchemaContext { providers: &["local"], recipes: &["hello".to_owned()] });
        let group = |text: &str| format!("{{ cluster: a, groups: {{ web: {{ {text} }} }} }}");
        for (text, place) in [
            ("{ @ }".to_owned(), "/properties"),
            (group("@"), "/definitions/group/properties"),
            (group("variants: [{ @ }]"), "/definitions/group/properties/variants/items/properties"),
            (group("count: { @ }"), "/definitions/group/properties/count/anyOf/2/properties"),
            (group("hosts: [{ @ }]"), "/definitions/group/properties/hosts/anyOf/0/anyOf/1/properties"),
            (
                group("mounts: { /a: { @ } }"),
                "/definitions/group/properties/mounts/additionalProperties/anyOf/1/properties",
            ),
            (group("on_failure: { @ }"), "/definitions/group/properties/on_failure/anyOf/2/properties"),
            (group("size: { @ }"), "/definitions/size/anyOf/1/properties"),
            (group("health: { @ }"), "/definitions/health/properties"),
            (group("health: { mysqldbs: [{ @ }] }"), "/definitions/health/properties/mysqldbs/items/properties"),
            (group("health: { outside: { @ } }"), "/definitions/health/properties/outside/properties"),
        ] {
            let has = schema.pointer(place).and_then(Value::as_object).unwrap_or_else(|| panic!("nothing at {place}"));
            assert_eq!(has.keys().cloned().collect::<BTreeSet<_>>(), accepted_keys(&text), "{place}");
        }
    }

    /// A mapping with the default of each key.
    fn defaults(place: &str) -> String {
        let schema = schema(&SchemaContext { providers: &["local"], recipes: &[] });
        let keys = schema.pointer(place).and_then(Value::as_object).expect("properties");
        let entries = keys.iter().filter_map(|(key, schema)| Some(format!("{key}: {}", schema.get("default")?)));
        format!("{{ {} }}", entries.collect::<Vec<_>>().join(", "))
    }

    #[test]
    fn the_defaults_of_the_schema_are_those_of_the_reader() {
        let health = |text: &str| read_health(&tree(text), &mut Findings::default()).expect("health checks");
        assert_eq!(health(&defaults("/definitions/health/properties")), health("{}"));
        let group = |text: &str| -> GroupSpec {
            let file = tree(&format!("{{ cluster: a, groups: {{ web: {text} }} }}"));
            let (spec, found) = read(&file, &Context { providers: &["local"] });
            assert_eq!(found, [], "{text}");
            spec.expect("a cluster").groups.remove(0)
        };
        let (written, plain) = (group(&defaults("/definitions/group/properties")), group("{}"));
        assert_eq!((&written.population, &written.worker), (&plain.population, &plain.worker));
        assert_eq!(written.on_failure.value, plain.on_failure.value);
        assert_eq!(written.timeout, Some(DEFAULT_TIMEOUT));
    }
}
