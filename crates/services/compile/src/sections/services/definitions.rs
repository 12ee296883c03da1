//! Reads the section `services`.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::ops::RangeInclusive;
use std::time::Duration;

use muster_doc::read::{Field, Findings, MapReader, Read as _};
use muster_doc::{Spanned, codes};
use muster_failover::{
    Balancer, Check, Definition, Instances, Kind, Program, Rules, SERVICES_MAX, check_name, check_together,
};
use muster_spec::{Section, read_port};
use muster_types::ByteSize;
use serde_json::Value;

use super::{mistake, node_set, schema};

const TIMES_MS: RangeInclusive<u64> = 100..=86_400_000;
const SIGNALS: [&str; 8] = ["TERM", "INT", "QUIT", "HUP", "USR1", "USR2", "WINCH", "PWR"];

/// The services of a file, by name.
#[derive(Debug, Default)]
pub struct Definitions(pub BTreeMap<String, Definition>);

impl Section for Definitions {
    const KEY: &'static str = "services";

    fn read(field: &Field<'_>, out: &mut Findings) -> Self {
        let Some(map) = MapReader::new(field.tree, "`services`", out) else { return Self::default() };
        let mut all: BTreeMap<String, Definition> = BTreeMap::new();
        for (key, tree) in map.entries() {
            if let Err(message) = check_name(&key.text) {
                mistake(message, "rename it", key.span, out);
            }
            all.extend(service(&Field::new(&key.text, tree), out).map(|found| (key.text.clone(), found)));
        }
        // A service that could not be read would be reported as unknown, too.
        if all.len() == map.entries().len() {
            for (name, message) in check_together(&all.iter().map(|(name, found)| (name.as_str(), found)).collect()) {
                let span =
                    map.entries().iter().find(|(key, _)| key.text == name).map_or(map.span(), |(key, _)| key.span);
                mistake(message, "correct this service or the other one", span, out);
            }
        }
        Self(all)
    }

    fn schema() -> Value {
        schema::services()
    }
}

fn service(field: &Field<'_>, out: &mut Findings) -> Option<Definition> {
    let mut map = MapReader::new(field.tree, "a service", out)?;
    let kind = kind(&mut map, out);
    let is_known = kind.is_some();
    let mut definition = Definition::new(kind.unwrap_or(Kind::Command { words: Vec::new() }));
    program(&mut map, &mut definition.program, out);
    rules(&mut map, &mut definition.rules, out);
    definition.metrics_port = port(&mut map, "metrics_port", out);
    definition.balancer = map.field("balancer").and_then(|found| balancer(field.name, &found, out));
    definition.instances = map.field("instances").and_then(|found| instances(&found, out));
    definition.watch_ms = milliseconds(&mut map, "watch", 0..=3_600_000, out);
    for Spanned { value, span } in map.list::<Spanned<String>>("files", true, out) {
        if !value.starts_with('/') {
            mistake("an item of `files` is not an absolute path", "begin it with `/`", span, out);
        }
        definition.files.push(value);
    }
    let fencing = map.field("fencing").and_then(|found| found.choice(&[("lease", false), ("power", true)], out));
    definition.power_fencing = fencing.unwrap_or(false);
    let without_effect: &[&str] = match definition.program.kind {
        Kind::Command { .. } | Kind::Daemon { .. } => &["params", "volumes"],
        Kind::Unit { .. } => {
            &["command", "pid_file", "params", "user", "cwd", "limits", "volumes", "stop_signal", "stop_command"]
        }
        Kind::Ocf { .. } => &["command", "pid_file", "cwd", "volumes", "stop_signal", "stop_command"],
        Kind::Container { .. } => &["pid_file", "params"],
    };
    for (key, _) in map.entries().iter().filter(|(key, _)| is_known && without_effect.contains(&key.text.as_str())) {
        let message =
            format!("`{}` does not apply to a service of the type {}", key.text, definition.program.kind.as_str());
        mistake(message, "remove it", key.span, out);
    }
    map.finish(out);
    is_known.then_some(definition)
}

fn kind(map: &mut MapReader<'_>, out: &mut Findings) -> Option<Kind> {
    let words = map.field("command").map(|field| match field.tree.as_str() {
        Some(script) => vec!["/bin/sh".to_owned(), "-c".to_owned(), script.to_owned()],
        None => field.list(false, out),
    });
    let (pid_file, params) = (path(map, "pid_file", out), variables(map, "params", out));
    let is_word = |text: &str, signs: &str| {
        text.starts_with(|letter: char| letter.is_ascii_alphanumeric())
            && text.chars().all(|letter| letter.is_ascii_alphanumeric() || signs.contains(letter))
    };
    let [unit, ocf, image] = ["unit", "ocf", "container"].map(|key| map.optional::<Spanned<String>>(key, out));
    let (message, hint, span) = match (words, unit, ocf, image) {
        (Some(words), None, None, None) if !words.is_empty() => return Some(Kind::of_command(words, pid_file)),
        (_, Some(Spanned { value, span }), None, None) => {
            let name = if value.ends_with(".service") { value } else { format!("{value}.service") };
            if is_word(&name, ":-_.\\@") {
                return Some(Kind::Unit { name });
            }
            ("this is not the name of a unit", "write it as in `unit: flexlm.service`", span)
        }
        (_, None, Some(Spanned { value, span }), None) => {
            let agent = value.strip_prefix("ocf:").unwrap_or(&value).to_owned();
            if agent.split_once(':').is_some_and(|(provider, name)| is_word(provider, "-_.") && is_word(name, "-_.")) {
                return Some(Kind::Ocf { agent, params });
            }
            ("this is not the name of an OCF agent", "write PROVIDER:TYPE, as in `ocf: heartbeat:Filesystem`", span)
        }
        (words, None, None, Some(image)) => {
            return Some(Kind::Container { image: image.value, words: words.unwrap_or_default() });
        }
        _ => ("a service needs exactly one of `command`, `unit`, `ocf` and `container`", "say what runs", map.span()),
    };
    mistake(message, hint, span, out);
    None
}

fn program(map: &mut MapReader<'_>, program: &mut Program, out: &mut Findings) {
    program.user = map.optional("user", out);
    program.cwd = path(map, "cwd", out);
    program.env = variables(map, "env", out);
    program.secrets = variables(map, "secrets", out);
    let hint = "write an unused IPv4 address of the nodes' network; IPv6 is not supported";
    program.address = map.field("address").and_then(|field| field.parsed::<Ipv4Addr>(codes::SERVICE, hint, out));
    program.start_timeout_ms = milliseconds(map, "start_timeout", TIMES_MS, out).unwrap_or(program.start_timeout_ms);
    program.stop_timeout_ms = milliseconds(map, "stop_timeout", TIMES_MS, out).unwrap_or(program.stop_timeout_ms);
    if let Some(mut limits) = map.field("limits").and_then(|field| MapReader::new(field.tree, "`limits`", out)) {
        program.open_files_max = limits.optional("open_files", out);
        program.memory_bytes_max = bytes(&mut limits, "memory", out);
        limits.finish(out);
    }
    if let Some(found) = map.field("check").and_then(|field| MapReader::new(field.tree, "`check`", out)) {
        check(found, program, out);
    }
    program.options.stop_command = map.optional("stop_command", out);
    if let Some(Spanned { value, span }) = map.optional::<Spanned<String>>("stop_signal", out) {
        let name = value.strip_prefix("SIG").unwrap_or(&value);
        if !SIGNALS.contains(&name) {
            mistake(
                format!("`{value}` is not a stop signal"),
                &format!("write one of {}", SIGNALS.join(", ")),
                span,
                out,
            );
        }
        program.options.stop_signal = Some(format!("SIG{name}"));
    }
    for Spanned { value, span } in map.list::<Spanned<String>>("volumes", true, out) {
        if !matches!(value.split(':').collect::<Vec<_>>()[..], [from, to] | [from, to, _] if from.starts_with('/') && to.starts_with('/'))
        {
            let hint = "write a folder of the nodes and its place in the container, as in `/srv/db:/data` or `/srv/maps:/maps:ro`";
            mistake("a volume needs two absolute paths", hint, span, out);
        }
        program.options.volumes.push(value);
    }
}

fn check(mut map: MapReader<'_>, program: &mut Program, out: &mut Findings) {
    program.check_interval_ms = milliseconds(&mut map, "interval", TIMES_MS, out).unwrap_or(program.check_interval_ms);
    program.options.check_timeout_ms = milliseconds(&mut map, "timeout", TIMES_MS, out);
    if let Some(Spanned { value, span }) = map.optional::<Spanned<u32>>("failures", out) {
        if value == 0 {
            mistake("`failures` is out of range", "write 1 or more", span, out);
        }
        program.options.check_failures = Some(value);
    }
    if let Some(Spanned { value, span }) = map.optional::<Spanned<String>>("url", out) {
        if !value.starts_with("http://") && !value.starts_with("https://") {
            mistake("this is not an HTTP URL", "write it as in `url: http://127.0.0.1:8080/health`", span, out);
        }
        program.options.check_url = Some(value);
    }
    let (port, command) = (port(&mut map, "port", out), map.optional("command", out));
    if [port.is_some(), command.is_some(), program.options.check_url.is_some()].iter().filter(|is_set| **is_set).count()
        > 1
    {
        mistake("a check has only one of `port`, `url` and `command`", "remove the others", map.span(), out);
    }
    program.check = port.map(Check::Port).or(command.map(Check::Command));
    map.finish(out);
}

fn instances(field: &Field<'_>, out: &mut Findings) -> Option<Instances> {
    let text = String::read(field, out)?;
    let count = text.parse().ok().filter(|count| (1..=SERVICES_MAX).contains(count));
    let found = count.map(Instances::Count).or((text == "all").then_some(Instances::All));
    if found.is_none() {
        mistake(
            "`instances` is out of range",
            &format!("write a number from 1 to {SERVICES_MAX}, or `all`"),
            field.tree.span,
            out,
        );
    }
    found
}

fn rules(map: &mut MapReader<'_>, rules: &mut Rules, out: &mut Findings) {
    if let Some(nodes) = map.field("nodes").and_then(|field| node_set(&field, out)) {
        rules.nodes = nodes;
    }
    rules.capabilities = map.list("capabilities", true, out);
    rules.memory_bytes = bytes(map, "free_memory", out).unwrap_or_default();
    rules.after = map.list("after", true, out);
    rules.with = map.optional("with", out);
    rules.apart = map.list("apart", true, out);
    rules.priority = map.optional("priority", out).unwrap_or_default();
    rules.restarts = map.optional("restarts", out).unwrap_or(rules.restarts);
}

fn balancer(service: &str, field: &Field<'_>, out: &mut Findings) -> Option<Balancer> {
    let mut map = MapReader::new(field.tree, "`balancer`", out)?;
    for key in ["nodes", "listen", "port"] {
        if map.get(key).is_none() {
            map.missing(key, "write it as in `balancer: { nodes: \"@front\", listen: 80, port: 8080 }`", out);
        }
    }
    let nodes = map.field("nodes").and_then(|field| node_set(&field, out));
    let (listen, port) = (port(&mut map, "listen", out), port(&mut map, "port", out));
    let file = path(&mut map, "file", out).unwrap_or_else(|| format!("/etc/haproxy/conf.d/{service}.cfg"));
    let reload = map.optional("reload", out);
    map.finish(out);
    Some(Balancer { nodes: nodes?, listen: listen?, port: port?, file, reload })
}

fn port<'t>(map: &mut MapReader<'t>, key: &'t str, out: &mut Findings) -> Option<u16> {
    read_port(&map.field(key)?, out)
}

fn bytes<'t>(map: &mut MapReader<'t>, key: &'t str, out: &mut Findings) -> Option<u64> {
    Some(map.field(key)?.parsed::<ByteSize>(codes::READ_SIZE, "write a size, as in 512M", out)?.0)
}

fn path<'t>(map: &mut MapReader<'t>, key: &'t str, out: &mut Findings) -> Option<String> {
    let Spanned { value, span } = map.optional::<Spanned<String>>(key, out)?;
    if !value.starts_with('/') {
        mistake(format!("`{key}` is not an absolute path"), "begin it with `/`", span, out);
    }
    Some(value)
}

/// A mapping whose keys become names of environment variables.
fn variables<'t>(map: &mut MapReader<'t>, key: &'t str, out: &mut Findings) -> BTreeMap<String, String> {
    let Some(inner) = map.field(key).and_then(|field| MapReader::new(field.tree, key, out)) else {
        return BTreeMap::new();
    };
    let mut all = BTreeMap::new();
    for (name, tree) in inner.entries() {
        if name.text.is_empty() || !name.text.chars().all(|letter| letter.is_ascii_alphanumeric() || letter == '_') {
            mistake(
                format!("`{}` is not a name of a variable", name.text),
                "use letters, digits and `_`",
                name.span,
                out,
            );
        }
        all.extend(String::read(&Field::new(&name.text, tree), out).map(|value| (name.text.clone(), value)));
    }
    all
}

pub(super) fn milliseconds<'t>(
    map: &mut MapReader<'t>,
    key: &'t str,
    range: RangeInclusive<u64>,
    out: &mut Findings,
) -> Option<u64> {
    let Spanned { value, span } = map.optional::<Spanned<Duration>>(key, out)?;
    let found = u64::try_from(value.as_millis()).ok().filter(|ms| range.contains(ms));
    if found.is_none() {
        let [least, most] = [*range.start(), *range.end()].map(Duration::from_millis);
        mistake(format!("`{key}` is out of range"), &format!("write a time from {least:?} to {most:?}"), span, out);
    }
    found
}
