//! Starts a recipe on sandbox nodes, injects failures, and verifies it after each.
//!
//! Every step is a command that a user would type, in a process of its own, so that it can be killed and repeated by hand.

mod cas;
mod data_scenarios;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::rc::Rc;
use std::time::{Duration, Instant};

use muster_app::document::{Document, VERSION, Version, milliseconds};
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_cluster::context::Context;
use muster_cluster::file::read::ReadOptions;
use muster_doc::{Tree, emit};
use muster_engine::compile::{DeclaredData, DesiredNode};
use muster_spec::{DEFAULT_PROVIDER, GroupSpec};
use muster_store::NodeRecord;
use muster_sys::process::{is_alive, start_ticks};
use schemars::JsonSchema;
use serde::Serialize;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::{Child, Command};

use super::test_plan::{Probe, TestPlan};
use super::{RECIPES, usable};

const PAUSE: Duration = Duration::from_millis(500);

/// How many of the last lines of a failed command are reported.
const LINES_MAX: usize = 30;

/// In the order in which they run.
const SCENARIOS: [Scenario; 8] = [
    Scenario::Create,
    Scenario::Scale,
    Scenario::Crash,
    Scenario::Replace,
    Scenario::Restart,
    Scenario::Interrupt,
    Scenario::Stopped,
    Scenario::Foreign,
];

pub struct RecipeTest {
    /// The recipe.
    pub name: String,
    /// Empty: all scenarios.
    pub only: Vec<Scenario>,
    /// The image of all groups.
    pub image: Option<String>,
    /// Leave the cluster running.
    pub keep: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Scenario {
    /// Create the cluster, and store data
    Create,
    /// Add a node to each group whose `count` is a range, and remove it, under load
    Scale,
    /// Cut the power of the last node of each group, one after the other
    Crash,
    /// Replace the machine of the first node of each group
    Replace,
    /// Stop and start the whole cluster
    Restart,
    /// Remove the cluster, kill `muster up` while it configures a new one, and run it again
    Interrupt,
    /// Replace the first node of each group with data while the cluster is stopped
    Stopped,
    /// Apply the recipe to nodes that have its software with other data, which must be refused
    Foreign,
}

/// The result of the test of a recipe.
#[derive(Debug, Serialize, JsonSchema)]
pub struct RecipeTestResult {
    pub version: Version,
    pub recipe: String,
    pub cluster: String,
    pub passed: bool,
    /// Up to the first one that failed.
    pub scenarios: Vec<ScenarioResult>,
    #[serde(skip)]
    pub status: ExitStatus,
}

impl Document for RecipeTestResult {}

#[derive(Debug, Serialize, JsonSchema)]
pub struct ScenarioResult {
    pub scenario: Scenario,
    pub duration_ms: u64,
    /// The command that failed, and the end of its output.
    pub failure: Option<String>,
}

/// The error is the text of `ScenarioResult::failure`.
type Step = Result<(), String>;

#[derive(Clone)]
struct Trial<'a> {
    context: &'a Context,
    plan: &'a TestPlan,
    cluster: String,
    file: String,
    groups: &'a [GroupSpec],
    /// The first node of each group for which the recipe declares data.
    with_data: &'a [DesiredNode],
    program: PathBuf,
    /// The process id and start time of each command.
    started: Rc<RefCell<Vec<(u32, u64)>>>,
}

pub async fn run(request: &RecipeTest, context: &Context) -> Result<RecipeTestResult, Failure> {
    let mut plan = TestPlan::of(&usable(Path::new("."), &request.name)?.0)?;
    if let Some(image) = &request.image {
        plan.use_image(image);
    }
    let cluster = format!("test-{}-{:04x}", request.name.replace('_', "-"), rand::random::<u16>());
    let folder = tempfile::Builder::new().prefix("muster-recipe-").disable_cleanup(request.keep).tempdir()?;
    fs_err::os::unix::fs::symlink(std::path::absolute(RECIPES)?, folder.path().join(RECIPES))?;
    let (file, span) = (folder.path().join("cluster.yaml"), plan.cluster.span);
    let own = [("cluster", Tree::text(&cluster, span)), ("provider", Tree::text(DEFAULT_PROVIDER, span))];
    fs_err::write(&file, emit(&plan.cluster.merged(&Tree::map(own, span))))?;
    let compiled = context.compile(Some(&file), &ReadOptions::default())?;
    if compiled.spec.groups.iter().any(|group| !group.providers.is_empty() || !group.variants.is_empty()) {
        return Err(Failure::usage(
            "a group of `test` chooses its provider",
            "remove that: tests run on sandbox nodes",
        ));
    }
    let (file, program) = (file.display().to_string(), std::env::current_exe()?);
    let mut with_data = compiled.desired(&BTreeMap::new(), &BTreeMap::new());
    let is_own = |data: &DeclaredData| data.key.split('/').next() == Some(&request.name);
    with_data.retain(|node| node.name.index() == Some(1) && node.recipes.data.iter().any(is_own));
    let trial = Trial {
        context,
        plan: &plan,
        cluster,
        file,
        groups: &compiled.spec.groups,
        with_data: &with_data,
        program,
        started: Rc::default(),
    };
    let interrupt = context.reporter.interrupt("Stopping the test.".to_owned())?;
    let (mut results, cas) = (Vec::new(), cas::create_missing(&compiled, context)?);
    let is_selected = |scenario: &&Scenario| match scenario {
        Scenario::Create => true,
        Scenario::Stopped if with_data.iter().all(|node| !node.keep) => false,
        Scenario::Foreign if with_data.is_empty() => false,
        _ => request.only.is_empty() || request.only.contains(scenario),
    };
    for &scenario in SCENARIOS.iter().filter(is_selected) {
        let begun = Instant::now();
        let Some(step) = interrupt.token.run_until_cancelled(Box::pin(trial.play(scenario))).await else { break };
        results.push(ScenarioResult {
            scenario,
            duration_ms: milliseconds(begun.elapsed()),
            failure: step.clone().err(),
        });
        if step.is_err() {
            break;
        }
    }
    trial.clean_up(request.keep, &cas).await;
    let passed = interrupt.status().is_none() && results.iter().all(|result| result.failure.is_none());
    let status = interrupt.status().unwrap_or(if passed { ExitStatus::DONE } else { ExitStatus::FAILED });
    Ok(RecipeTestResult {
        version: VERSION,
        recipe: request.name.clone(),
        cluster: trial.cluster,
        passed,
        scenarios: results,
        status,
    })
}

impl Trial<'_> {
    /// `cas`: those that were created for the test.
    async fn clean_up(&self, keep: bool, cas: &[String]) {
        self.wait_for_commands().await;
        self.remove_foreign_cluster().await;
        let reporter = &self.context.reporter;
        if keep {
            reporter.notice(&format!("The cluster is kept; remove it with: muster down {}", self.cluster));
        } else if let Err(reason) = self.muster(&["down"]).await {
            reporter.warning(&reason);
        } else if let Err(failure) = cas::remove_unused(cas, self.context).await {
            reporter.warning(&failure.message());
        }
    }

    async fn play(&self, scenario: Scenario) -> Step {
        match scenario {
            Scenario::Create => self.create().await,
            Scenario::Scale => self.scale().await,
            Scenario::Crash => self.crash().await,
            Scenario::Replace => self.replace().await,
            Scenario::Stopped => self.replace_while_stopped().await,
            Scenario::Foreign => self.refuse_foreign_data().await,
            Scenario::Restart => {
                self.muster(&["stop"]).await?;
                self.muster(&["start"]).await?;
                self.verify().await
            }
            Scenario::Interrupt => {
                self.muster(&["down"]).await?;
                self.interrupted_up().await.map_err(|error| format!("cannot run `muster up`: {error}"))?;
                self.create().await
            }
        }
    }

    async fn create(&self) -> Step {
        self.muster(&["up", &self.file]).await?;
        self.eventually(&self.plan.write).await?;
        self.verify().await
    }

    async fn scale(&self) -> Step {
        for group in self.groups.iter().filter(|group| group.population.bounds().min < group.population.bounds().max) {
            for change in ["+1", "-1"] {
                let (is_done, allowed) = (Cell::new(false), format!("--allow-destroy=@{}", group.name));
                let scale = async {
                    let scaled = self.muster(&["scale", &format!("{}={change}", group.name), &allowed]).await;
                    is_done.set(true);
                    scaled
                };
                let load = async {
                    while !is_done.get() && !self.plan.load.is_empty() {
                        for probe in &self.plan.load {
                            self.probe(probe).await?;
                        }
                        tokio::time::sleep(PAUSE).await;
                    }
                    Step::Ok(())
                };
                let (scaled, loaded) = tokio::join!(scale, load);
                scaled.and(loaded)?;
                self.verify().await?;
            }
        }
        Ok(())
    }

    async fn crash(&self) -> Step {
        for group in self.groups {
            let nodes = self.nodes().await?;
            let nodes: Vec<_> = nodes.iter().filter(|node| node.group == group.name).collect();
            let Some(last) = nodes.last() else { continue };
            self.context.reporter.notice(&format!("{}: cutting the power of {}", self.cluster, last.name));
            self.cut_power(last).await.map_err(|failure| failure.message())?;
            if nodes.len() > 1 {
                // The other nodes of the group must take over.
                self.eventually(&self.plan.load).await?;
            }
            self.muster(&["up", &self.file]).await?;
            self.verify().await?;
        }
        Ok(())
    }

    async fn cut_power(&self, node: &NodeRecord) -> Result<(), Failure> {
        let opened = self.context.open(Some(&self.cluster)).await?;
        let Some((faults, machine)) = node.machine.as_ref().and_then(|id| opened.providers.faults_of(id)) else {
            return Err(Failure::usage(format!("the power of {} cannot be cut", node.name), ""));
        };
        Ok(faults.kill(&machine).await?)
    }

    async fn replace(&self) -> Step {
        for group in self.groups {
            let Some(first) = self.nodes().await?.into_iter().find(|node| node.group == group.name) else { continue };
            self.muster(&["node", "replace", first.name.as_str(), &format!("--allow-destroy={}", first.name)]).await?;
            if self.plan.loses_data.iter().any(|name| name == group.name.as_str()) {
                self.eventually(&self.plan.write).await?;
            }
            self.verify().await?;
        }
        Ok(())
    }

    /// Kills `muster up` when the first reload of a node has started, or when it ends.
    async fn interrupted_up(&self) -> std::io::Result<()> {
        self.context.reporter.notice(&format!("{}: muster up, which is killed", self.cluster));
        let mut up = self.spawn(self.command(&["--jsonl", "up", &self.file]).stderr(Stdio::null()))?;
        if let Some(stdout) = up.stdout.take() {
            let mut events = BufReader::new(stdout).lines();
            while events.next_line().await?.is_some_and(|event| !event.contains("\"reload[")) {}
        }
        up.kill().await
    }

    async fn verify(&self) -> Step {
        self.eventually(&self.plan.verify).await?;
        self.finish(self.command(&["plan", "--detailed-exitcode", &self.file]), "`muster plan` is not empty").await
    }

    /// Repeats each command until it passes or its time is over.
    async fn eventually(&self, probes: &[Probe]) -> Step {
        for probe in probes {
            let deadline = Instant::now() + probe.timeout;
            while let Err(reason) = self.probe(probe).await {
                if Instant::now() >= deadline {
                    return Err(reason);
                }
                tokio::time::sleep(PAUSE).await;
            }
        }
        Ok(())
    }

    async fn probe(&self, Probe { on, command, timeout }: &Probe) -> Step {
        let names: Vec<String> = self.nodes().await?.iter().map(|node| node.name.to_string()).collect();
        let (nodes, timeout) =
            (format!("MUSTER_NODES={}", names.join(" ")), format!("--timeout={}ms", timeout.as_millis()));
        let exec = self.command(&["exec", on, "--no-stdin", &timeout, "--", "env", &nodes, "sh", "-ec", command]);
        self.finish(exec, &format!("this failed on {on}: {command}")).await
    }

    /// By group and number.
    async fn nodes(&self) -> Result<Vec<NodeRecord>, String> {
        let nodes = async { self.context.open(Some(&self.cluster)).await?.nodes().await };
        let mut nodes = nodes.await.map_err(|failure: Failure| failure.message())?;
        nodes.sort_by_key(|node| (node.group.clone(), node.name.index()));
        Ok(nodes)
    }

    async fn muster(&self, args: &[&str]) -> Step {
        let shown = format!("muster {}", args.join(" "));
        self.context.reporter.notice(&format!("{}: {shown}", self.cluster));
        self.finish(self.command(args), &format!("`{shown}` failed")).await
    }

    fn command(&self, args: &[impl AsRef<OsStr>]) -> Command {
        let mut command = Command::new(&self.program);
        command.args(["--direct", "--yes", "--context=local", "--cluster", &self.cluster]).args(args);
        // Ctrl-C reaches only this process, which then removes the cluster.
        command.arg0("muster").env_remove("MUSTER_PROFILE").stdin(Stdio::null()).process_group(0).kill_on_drop(true);
        command
    }

    fn spawn(&self, command: &mut Command) -> std::io::Result<Child> {
        let child = command.stdout(Stdio::piped()).spawn()?;
        self.started.borrow_mut().extend(child.id().and_then(|pid| Some((pid, start_ticks(pid).ok()?))));
        Ok(child)
    }

    /// An interrupted scenario kills its commands, which hold the cluster's lock until their processes have ended.
    async fn wait_for_commands(&self) {
        for (pid, ticks) in self.started.take() {
            while is_alive(pid, ticks) {
                tokio::time::sleep(PAUSE).await;
            }
        }
    }

    async fn finish(&self, mut command: Command, failed: &str) -> Step {
        let output = async { self.spawn(command.stderr(Stdio::piped()))?.wait_with_output().await };
        let output = output.await.map_err(|error| format!("cannot run {}: {error}", self.program.display()))?;
        if output.status.success() {
            return Ok(());
        }
        let text = [output.stderr, output.stdout].concat();
        let text = String::from_utf8_lossy(&text);
        let lines: Vec<&str> = text.lines().collect();
        Err(format!("{failed}\n{}", lines[lines.len().saturating_sub(LINES_MAX)..].join("\n")))
    }
}
