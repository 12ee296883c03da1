//! `muster task submit`: submits tasks to the queue.

use std::collections::BTreeMap;
use std::io::Read as _;
use std::num::NonZeroU32;
use std::path::{Path, PathBuf};
use std::str::FromStr as _;
use std::time::Duration;

use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_console::context::CommandContext;
use muster_console::values::parse_duration;
use muster_remote::tasks::submit::{dependency, submit, submit_file};
use muster_remote::tasks::{Client, sent_files};
use muster_task::{Container, DataError, DataFile, Items, Limit, QueueName, Resources, RetryRule, TaskSpec};
use muster_types::text;
use muster_types::{ByteSize, Redacted, SignedDuration, Timestamp};

use super::{ChangedTasks, wait};

/// Submit a program to the queue
///
/// The program runs without a shell, with exactly these arguments. In an array, it runs once for each item: `{{.}}` in its
/// arguments, variables, folder, inputs and outputs is replaced by the item, and `{{.name}}` by a field of a JSON item. The item is
/// quoted in the script of `sh -c`, and encoded in URLs of the web. `MUSTER_ITEM` contains it, too.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  muster task submit -- make -C /srv/project
  muster task submit --wait hostname
  muster task submit --array 1-1000 -- render --frame '{{.}}'
  muster task submit --each-line files.txt --cpus 2 --retry 3 -- convert '{{.}}' '{{.}}.png'
  muster task submit --input s3://lab/raw.csv --output sorted.csv:s3://lab/ -- sort -o sorted.csv raw.csv
  muster task submit --each-json runs.json --input fit.py --max-failures 10 -- ./fit.py --seed '{{.seed}}'
  muster task submit --after last:ended -- notify-send done
  muster task submit --file tasks.ndjson")]
pub(super) struct Args {
    /// Wait until it has finished, and print its output
    #[arg(long)]
    wait: bool,
    #[command(flatten)]
    task: TaskOptions,
}

/// The options that define a task, also that of a schedule.
#[derive(Debug, clap::Args)]
pub(super) struct TaskOptions {
    /// The program and its arguments
    #[arg(trailing_var_arg = true, value_name = "COMMAND", required_unless_present_any = ["image", "file"])]
    command: Vec<String>,
    /// Submit the tasks in this file, one JSON document per line, without other options; `-` is standard input
    #[arg(long, value_name = "FILE", conflicts_with_all = ["command", "What", "Array", "Placement", "Time"])]
    pub(super) file: Option<PathBuf>,
    #[command(flatten)]
    what: What,
    #[command(flatten)]
    array: Array,
    #[command(flatten)]
    placement: Placement,
    #[command(flatten)]
    time: Time,
}

#[derive(Debug, clap::Args)]
#[command(next_help_heading = "What runs")]
struct What {
    /// A descriptive name
    #[arg(long)]
    name: Option<String>,
    /// Run in a container of this image
    #[arg(long)]
    image: Option<String>,
    /// Set an environment variable, or pass one of this shell on
    #[arg(long, value_name = "NAME[=VALUE]", value_parser = parse_variable)]
    env: Vec<(String, String)>,
    /// Run in this folder on the worker; default: the current folder, if the worker has it
    #[arg(long = "cwd", value_name = "FOLDER")]
    dir: Option<String>,
    /// Fetch a file or folder into the task's folder first, or send a script of this machine along. That folder is then a new one,
    /// unless `--cwd` is given
    #[arg(long, value_name = "URL[:PATH]|FILE", value_parser = parse_input)]
    input: Vec<Input>,
    /// Store a file or folder afterwards; the task succeeds only if that does
    #[arg(long, value_name = "PATH:URL", value_parser = DataFile::output)]
    output: Vec<DataFile>,
    /// Maximum duration of one run: 90s, 2h
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    timeout: Option<Duration>,
    /// Number of retries after failures; or by kind of failure: exit:75=5, signal=1, memory=1, timeout=2, lost=10
    #[arg(long, value_name = "[CLASS=]TIMES")]
    retry: Vec<RetryRule>,
}

#[derive(Debug, Clone)]
enum Input {
    Fetched(DataFile),
    Sent(PathBuf),
}

#[derive(Debug, clap::Args)]
#[command(next_help_heading = "Arrays")]
struct Array {
    /// Run once for each number: 1-100, 001-100 with leading zeros, or 0-100:10 for every tenth
    #[arg(long = "array", value_name = "RANGE", value_parser = Items::from_str)]
    numbers: Option<Items>,
    /// Run once for each line of this file that is not empty
    #[arg(long, value_name = "FILE", conflicts_with = "numbers")]
    each_line: Option<PathBuf>,
    /// Run once for each value of the JSON list in this file
    #[arg(long, value_name = "FILE", conflicts_with_all = ["numbers", "each_line"])]
    each_json: Option<PathBuf>,
    /// Start no further items when this many have failed
    #[arg(long, value_name = "NUMBER")]
    max_failures: Option<NonZeroU32>,
}

#[derive(Debug, clap::Args)]
#[command(next_help_heading = "Where it runs")]
struct Placement {
    /// CPUs for one run
    #[arg(long, default_value_t = 1.0)]
    cpus: f64,
    /// Memory for one run: 512M, 2G
    #[arg(long, value_name = "SIZE")]
    memory: Option<ByteSize>,
    /// GPUs for one run
    #[arg(long, default_value_t = 0)]
    gpus: u32,
    /// Another resource that workers offer in limited numbers: license=1
    #[arg(long, value_name = "NAME=NUMBER", value_parser = parse_need)]
    need: Vec<(String, u64)>,
    /// Only on workers with this label
    #[arg(long, value_name = "NAME=VALUE", value_parser = parse_pair)]
    label: Vec<(String, String)>,
}

#[derive(Debug, clap::Args)]
#[command(next_help_heading = "When it runs")]
struct Time {
    /// The queue to submit to
    #[arg(long, default_value_t)]
    queue: QueueName,
    /// Tasks with higher priority run first; one point equals a minute of waiting
    #[arg(long, default_value_t = 0, allow_negative_numbers = true)]
    priority: i32,
    /// Run only after these tasks succeeded: 5, last, group:NAME; `5:ended` accepts any result
    #[arg(long, value_name = "TASK")]
    after: Vec<String>,
    /// The group of this task, which other tasks can wait for
    #[arg(long, value_name = "NAME")]
    group: Option<String>,
    /// Wait this long before starting: 10m, 8h
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    delay: Option<Duration>,
    /// Give up if it has not started within this time
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    deadline: Option<Duration>,
    /// Limit for all tasks that use this name: database=5 allows five at a time, mail=10/s allows ten starts per second
    #[arg(long, value_name = "NAME=NUMBER[/s|/m|/h]", value_parser = Limit::from_str)]
    limit: Option<Limit>,
    /// Do nothing if a task with this key is waiting or running
    #[arg(long, value_name = "KEY")]
    unique: Option<String>,
    /// How long to keep the result; default: 7 days
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    keep: Option<Duration>,
}

pub(super) async fn run(args: Args, client: &Client, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let wait = args.wait;
    let ids = match &args.task.file {
        Some(path) => submit_file(path, client).await?,
        None => submit(args.task.spec(client).await?, client, context).await?,
    };
    if wait {
        return wait::until_over(&ids.to_string(), true, client, context).await;
    }
    if context.printer.is_text() {
        context.printer.line(&ids.to_string());
    } else {
        context.printer.json(&ChangedTasks::new(&ids))?;
    }
    Ok(ExitStatus::DONE)
}

impl TaskOptions {
    /// `--delay` and `--deadline`, in milliseconds.
    pub(super) fn relative_times(&self) -> [Option<u64>; 2] {
        [self.time.delay, self.time.deadline].map(|time| time.map(ms))
    }

    pub(super) async fn spec(self, client: &Client) -> Result<TaskSpec, Failure> {
        let Self { what, placement, time, .. } = self;
        let later = |duration: Option<Duration>| {
            duration
                .map(|duration| Timestamp::now() + SignedDuration::try_from(duration).unwrap_or(SignedDuration::MAX))
        };
        let (mut inputs, mut sent) = (Vec::new(), Vec::new());
        for input in what.input {
            match input {
                Input::Fetched(file) => inputs.push(file),
                Input::Sent(path) => sent.push(path),
            }
        }
        let mut after = Vec::new();
        for text in &time.after {
            after.push(dependency(text, client).await?);
        }
        let needs = Resources {
            cpu_milli: milli(placement.cpus)?,
            memory_bytes: placement.memory.map_or(0, |memory| memory.0),
            gpus: placement.gpus,
            custom: placement.need.into_iter().collect(),
        };
        let spec = TaskSpec {
            command: self.command,
            name: what.name,
            container: what.image.map(|image| Container { image, name: None }),
            env: what.env.into_iter().map(|(name, value)| (name, Redacted::new(value))).collect(),
            directory: what.dir,
            files: sent_files::read(&sent)?,
            inputs,
            outputs: what.output,
            timeout_ms: what.timeout.map(ms),
            retry: what.retry,
            max_failures: self.array.max_failures,
            items: self.array.items()?,
            needs,
            labels: placement.label.into_iter().collect::<BTreeMap<_, _>>(),
            queue: time.queue,
            priority: time.priority,
            after,
            group: time.group,
            not_before: later(time.delay),
            deadline: later(time.deadline),
            limit: time.limit,
            unique: time.unique,
            keep_ms: time.keep.map(ms),
            ..TaskSpec::default()
        };
        spec.check()
            .and_then(|()| spec.check_items())
            .map_err(|error| Failure::usage(error, "`muster task submit --help` shows examples"))?;
        Ok(spec)
    }
}

impl Array {
    fn items(self) -> Result<Option<Items>, Failure> {
        if let Some(path) = self.each_line {
            return Ok(Some(Items::of_lines(&read(&path)?)));
        }
        let Some(path) = self.each_json else { return Ok(self.numbers) };
        Items::of_json(&read(&path)?).map(Some).map_err(|error| {
            Failure::new(format!("{} is not a JSON list: {error}", path.display()), "", ExitStatus::BAD_FILE)
        })
    }
}

fn read(path: &Path) -> Result<String, Failure> {
    if path == Path::new("-") {
        let mut bytes = Vec::new();
        std::io::stdin().read_to_end(&mut bytes)?;
        return Ok(text::decode(&"standard input", &bytes)?);
    }
    Ok(text::decode(&path.display(), &fs_err::read(path)?)?)
}

pub(super) fn ms(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

pub(super) fn milli(cpus: f64) -> Result<u64, Failure> {
    Resources::milli(cpus).ok_or_else(|| {
        Failure::usage(format!("{cpus} is not a valid number of CPUs"), "use `--cpus 2` or `--cpus 0.5`")
    })
}

fn parse_pair(text: &str) -> Result<(String, String), String> {
    let pair = text.split_once('=').filter(|(name, _)| !name.is_empty());
    pair.map(|(name, value)| (name.to_owned(), value.to_owned())).ok_or_else(|| "use NAME=VALUE".to_owned())
}

fn parse_input(text: &str) -> Result<Input, DataError> {
    if text.contains("://") { DataFile::input(text).map(Input::Fetched) } else { Ok(Input::Sent(text.into())) }
}

/// A name alone keeps a secret out of the command line.
fn parse_variable(text: &str) -> Result<(String, String), String> {
    if text.contains('=') {
        return parse_pair(text);
    }
    let value = std::env::var(text).map_err(|_| "this variable is not set; export it, or use NAME=VALUE")?;
    Ok((text.to_owned(), value))
}

fn parse_need(text: &str) -> Result<(String, u64), String> {
    let (name, value) = parse_pair(text)?;
    value.parse().map(|number| (name, number)).map_err(|_| "use NAME=NUMBER, as in license=1".to_owned())
}

#[cfg(test)]
mod tests {
    use clap::Args as _;

    use super::*;

    #[test]
    fn a_file_of_tasks_conflicts_with_other_options() {
        let parse =
            |line: &str| super::Args::augment_args(clap::Command::new("submit")).try_get_matches_from(line.split(' '));
        assert!(parse("submit --file f --wait").is_ok());
        for other in ["--queue q", "--priority 9", "--name n", "--cpus 2", "--array 1-3"] {
            let error = parse(&format!("submit --file f {other}")).unwrap_err();
            assert_eq!(error.kind(), clap::error::ErrorKind::ArgumentConflict, "{other}");
        }
    }

    #[test]
    fn a_need_is_parsed() {
        assert_eq!(parse_need("license=2"), Ok(("license".to_owned(), 2)));
    }
}
