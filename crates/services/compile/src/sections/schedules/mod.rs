//! Reads the section `schedules`, whose keys are the options of `muster task schedule add`.

mod schema;

use std::collections::BTreeMap;
use std::fmt::Display;
use std::str::FromStr;
use std::time::Duration;

use muster_doc::read::{Field, Findings, MapReader, Read};
use muster_doc::{Diagnostic, Span, Spanned, codes};
use muster_queue::{Overlap, Schedule};
use muster_spec::Section;
use muster_task::{Container, DataFile, Dependency, DependsOn, Items, Resources, ScheduleRequest, TaskSpec};
use muster_types::{ByteSize, Redacted};
use serde_json::Value;

const NAME_BYTES_MAX: usize = 60;
const OPTIONS: &str = "`muster task submit --help` describes the option of this name";

/// The schedules of a file, by name.
#[derive(Debug, Default)]
pub struct Schedules(pub BTreeMap<String, ScheduleRequest>);

impl Section for Schedules {
    const KEY: &'static str = "schedules";

    fn read(field: &Field<'_>, out: &mut Findings) -> Self {
        let Some(map) = MapReader::new(field.tree, "`schedules`", out) else { return Self::default() };
        let mut all = BTreeMap::new();
        for (key, tree) in map.entries() {
            let is_allowed = |letter: char| letter.is_ascii_alphanumeric() || "-_.".contains(letter);
            if !(1..=NAME_BYTES_MAX).contains(&key.text.len()) || !key.text.chars().all(is_allowed) {
                let hint = format!("use at most {NAME_BYTES_MAX} letters, digits, `-`, `_` and `.`");
                mistake("this cannot be the name of a schedule", &hint, key.span, out);
            }
            all.extend(schedule(&Field::new(&key.text, tree), key.span, out).map(|found| (key.text.clone(), found)));
        }
        Self(all)
    }

    fn schema() -> Value {
        schema::schedules()
    }
}

fn schedule(field: &Field<'_>, span: Span, out: &mut Findings) -> Option<ScheduleRequest> {
    let mut map = MapReader::new(field.tree, "a schedule", out)?;
    let cron = cron(&mut map, out);
    let choices = ["skip", "allow", "replace"].map(|word| (word, word));
    let overlap = map.field("overlap").and_then(|field| field.choice(&choices, out)).unwrap_or("skip").to_owned();
    let (delay_ms, deadline_ms) = (milliseconds(&mut map, "delay", out), milliseconds(&mut map, "deadline", out));
    let task = task(field.name, &mut map, out);
    map.finish(out);
    if let Err(error) = task.check() {
        mistake(error, "correct this schedule", span, out);
    }
    Some(ScheduleRequest { cron: cron?, overlap, delay_ms, deadline_ms, task })
}

/// The times, followed by their zone.
fn cron(map: &mut MapReader<'_>, out: &mut Findings) -> Option<String> {
    let cron: Option<Spanned<String>> = map.required("cron", "say when it runs, as in `cron: \"30 2 * * *\"`", out);
    let zone: Option<String> = map.optional("zone", out);
    let Spanned { value, span } = cron?;
    let text = zone.map_or_else(|| value.clone(), |zone| format!("{value} {zone}"));
    let times = Schedule::new(&text, Overlap::Skip);
    if times.map_err(|error| mistake(error, "correct `cron` or `zone`", span, out)).ok()?.is_never_due() {
        // Not an error, since files that were applied with it must stay readable.
        let message = format!("`{value}` is never due, since there is no such day");
        out.push(Diagnostic::warning(codes::SCHEDULE, message, "correct the day or the month").at(span, "never"));
    }
    Some(text)
}

fn task(name: &str, map: &mut MapReader<'_>, out: &mut Findings) -> TaskSpec {
    let command = map.field("command").map(|field| match field.tree.as_str() {
        Some(script) => vec!["/bin/sh".to_owned(), "-c".to_owned(), script.to_owned()],
        None => field.list(false, out),
    });
    let env = pairs::<String>(map, "env", out).into_iter();
    TaskSpec {
        command: command.unwrap_or_default(),
        name: Some(map.optional("name", out).unwrap_or_else(|| name.to_owned())),
        container: map.optional("image", out).map(|image| Container { image, name: None }),
        env: env.map(|(name, value)| (name, Redacted::new(value))).collect(),
        directory: map.optional("cwd", out),
        inputs: each(map, "input", DataFile::input, out),
        outputs: each(map, "output", DataFile::output, out),
        timeout_ms: milliseconds(map, "timeout", out),
        retry: each(map, "retry", str::parse, out),
        items: map.field("array").and_then(|field| match field.tree.as_seq() {
            Some(_) => Some(Items::Values(field.list(false, out))),
            None => field.parsed(codes::SCHEDULE, OPTIONS, out),
        }),
        needs: needs(map, out),
        labels: pairs(map, "label", out),
        queue: parsed(map, "queue", out).unwrap_or_default(),
        priority: parsed(map, "priority", out).unwrap_or_default(),
        after: each(map, "after", group_of_tasks, out),
        group: map.optional("group", out),
        limit: parsed(map, "limit", out),
        unique: map.optional("unique", out),
        keep_ms: milliseconds(map, "keep", out),
        ..TaskSpec::default()
    }
}

fn needs(map: &mut MapReader<'_>, out: &mut Findings) -> Resources {
    let cpu_milli = map.optional::<Spanned<f64>>("cpus", out).and_then(|Spanned { value, span }| {
        let milli = Resources::milli(value);
        if milli.is_none() {
            mistake("this is not a number of CPUs", "write `cpus: 2` or `cpus: 0.5`", span, out);
        }
        milli
    });
    Resources {
        cpu_milli: cpu_milli.unwrap_or(Resources::default().cpu_milli),
        memory_bytes: parsed::<ByteSize>(map, "memory", out).map_or(0, |memory| memory.0),
        gpus: map.optional("gpus", out).unwrap_or_default(),
        custom: pairs(map, "need", out),
    }
}

/// The number of a task means nothing in a file.
fn group_of_tasks(text: &str) -> Result<Dependency, &'static str> {
    let dependency = text.parse::<Dependency>().ok().filter(|found| matches!(found.on, DependsOn::Group(_)));
    dependency.ok_or("a schedule waits for `group:NAME` or `group:NAME:ended`")
}

fn parsed<T: FromStr<Err: Display>>(map: &mut MapReader<'_>, key: &'static str, out: &mut Findings) -> Option<T> {
    map.field(key)?.parsed(codes::SCHEDULE, OPTIONS, out)
}

/// One text, or a list of them.
fn each<T, E: Display>(
    map: &mut MapReader<'_>,
    key: &'static str,
    parse: impl Fn(&str) -> Result<T, E>,
    out: &mut Findings,
) -> Vec<T> {
    let texts: Vec<Spanned<String>> = map.list(key, true, out);
    let read = |text: Spanned<String>| parse(&text.value).map_err(|error| mistake(error, OPTIONS, text.span, out)).ok();
    texts.into_iter().filter_map(read).collect()
}

fn pairs<T: Read>(map: &mut MapReader<'_>, key: &'static str, out: &mut Findings) -> BTreeMap<String, T> {
    let what = format!("`{key}`");
    let entries = map.get(key).and_then(|tree| MapReader::new(tree, &what, out)).map_or(&[][..], |map| map.entries());
    entries
        .iter()
        .filter_map(|(key, tree)| Some((key.text.clone(), T::read(&Field::new(&key.text, tree), out)?)))
        .collect()
}

fn milliseconds(map: &mut MapReader<'_>, key: &'static str, out: &mut Findings) -> Option<u64> {
    map.optional::<Duration>(key, out).map(|time| u64::try_from(time.as_millis()).unwrap_or(u64::MAX))
}

fn mistake(message: impl Display, hint: &str, span: Span, out: &mut Findings) {
    out.push(Diagnostic::error(codes::SCHEDULE, message.to_string(), hint).at(span, "here"));
}
