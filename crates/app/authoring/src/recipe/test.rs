//! Starts a recipe on sandbox nodes, injects failures, and verifies it after each.
//!
//! Every step is a command that a user would type, in a process of its own, so that it can be killed and repeated by hand.

mod backup_scenario;
mod cas;
mod change_scenarios;
mod cluster_edits;
mod data_scenarios;
mod finding;
mod ignore;
mod recipe_folder;
mod results;
mod scan;
mod snapshot;
mod spare_hosts;
mod unit_restarts;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::rc::Rc;
use std::time::{Duration, Instant};

use muster_app::document::{VERSION, milliseconds};
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_cluster::context::Context;
use muster_cluster::file::read::ReadOptions;
use muster_doc::{Tree, emit};
use muster_engine::compile::{DeclaredData, DesiredNode};
use muster_recipe::Recipe;
use muster_spec::{DEFAULT_PROVIDER, GroupSpec};
use muster_store::NodeRecord;
use muster_sys::process::{is_alive, start_ticks};
use schemars::JsonSchema;
use serde::Serialize;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::{Child, Command};

use super::test_plan::{Probe, TestPlan};
use super::{BUILT_IN, usable};
use change_scenarios::Changes;
pub use finding::{Code, Finding};
use ignore::IgnoreList;
pub use results::{RecipeTestResult, ScenarioResult};
use spare_hosts::SpareHosts;

const PAUSE: Duration = Duration::from_millis(500);

/// How many of the last lines of a failed command are reported.
const LINES_MAX: usize = 30;

/// In the order in which they run.
const SCENARIOS: [Scenario; 13] = [
    Scenario::Create,
    Scenario::Units,
    Scenario::Scale,
    Scenario::Crash,
    Scenario::Replace,
    Scenario::Restart,
    Scenario::Interrupt,
    Scenario::Stopped,
    Scenario::Foreign,
    Scenario::Edit,
    Scenario::Remove,
    Scenario::Upgrade,
    Scenario::Backup,
];

pub struct RecipeTest {
    /// The recipe.
    pub name: String,
    /// Empty: all scenarios but those that run only on request.
    pub only: Vec<Scenario>,
    /// The folder with an earlier version of the recipe; it selects the scenario `upgrade`.
    pub from: Option<PathBuf>,
    /// The image of all groups.
    pub image: Option<String>,
    /// Leave the cluster running.
    pub keep: bool,
    /// Spare hosts that take the place of sandbox nodes.
    pub hosts: Option<String>,
    /// Lists that must name all of them.
    pub allow_destroy: Vec<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Scenario {
    /// Create the cluster, store data, and scan its ports from outside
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
    /// Restart each unit of the recipe while work runs, as an update of a library does; only on request
    Units,
    /// Set the values of `edits` and take them back, with work running; only on request
    Edit,
    /// Take the recipe off its groups, and put it back; only on request
    Remove,
    /// Apply the recipe to a cluster that runs the earlier version of `--from`
    Upgrade,
    /// Back up under load, lose all machines, and restore them; only on request
    Backup,
}

/// The error is the text of `ScenarioResult::failure`.
type Step = Result<(), String>;

#[derive(Clone)]
struct Trial<'a> {
    context: &'a Context,
    recipe: &'a Recipe,
    is_built_in: bool,
    plan: &'a TestPlan,
    ignore: &'a IgnoreList,
    /// The folder of the cluster file.
    folder: &'a Path,
    cluster: String,
    file: String,
    groups: &'a [GroupSpec],
    /// The nodes of a new cluster.
    desired: &'a [DesiredNode],
    /// The first node of each group for which the recipe declares data.
    with_data: &'a [DesiredNode],
    spares: Option<&'a SpareHosts>,
    program: PathBuf,
    /// The process id and start time of each command.
    started: Rc<RefCell<Vec<(u32, u64)>>>,
}

pub async fn run(request: &RecipeTest, context: &Context) -> Result<RecipeTestResult, Failure> {
    let (recipe, origin) = usable(Path::new("."), &request.name)?;
    let mut plan = TestPlan::of(&recipe)?;
    check_request(request, &recipe, &plan)?;
    if let Some(image) = &request.image {
        plan.use_image(image);
    }
    let cluster = format!("test-{}-{:04x}", request.name.replace('_', "-"), rand::random::<u16>());
    let folder = tempfile::Builder::new().prefix("muster-recipe-").disable_cleanup(request.keep).tempdir()?;
    recipe_folder::use_current(folder.path())?;
    if let Some(source) = &request.from {
        recipe_folder::prepare_earlier(folder.path(), &request.name, source)?;
    }

    if request.only == [Scenario::Backup] && request.from.is_none() {
        plan.cluster = backup_scenario::with_backups(&plan.cluster, folder.path())?;
    }

    let file = folder.path().join("cluster.yaml");
    fs_err::write(&file, cluster_file(&cluster, &plan.cluster))?;
    let compiled = context.compile(Some(&file), &ReadOptions::default())?;
    if compiled.spec.groups.iter().any(|group| !group.providers.is_empty() || !group.variants.is_empty()) {
        return Err(Failure::usage(
            "a group of `test` chooses its provider",
            "remove that: tests run on sandbox nodes",
        ));
    }
    let spares = Box::pin(SpareHosts::prepare(request, &compiled.spec.groups, context)).await?;
    if let Some(spares) = &spares {
        plan.cluster = spares.place(&plan.cluster, &compiled.spec.groups);
        fs_err::write(&file, cluster_file(&cluster, &plan.cluster))?;
    }
    let (file, program) = (file.display().to_string(), std::env::current_exe()?);
    let desired = compiled.desired(&BTreeMap::new(), &BTreeMap::new());
    let mut with_data = desired.clone();
    let is_own = |data: &DeclaredData| data.key.split('/').next() == Some(&request.name);
    with_data.retain(|node| node.name.index() == Some(1) && node.recipes.data.iter().any(is_own));
    let ignore = IgnoreList::new(&plan.ignore);
    let trial = Trial {
        context,
        recipe: &recipe,
        is_built_in: origin == BUILT_IN,
        plan: &plan,
        ignore: &ignore,
        folder: folder.path(),
        cluster,
        file,
        groups: &compiled.spec.groups,
        desired: &desired,
        with_data: &with_data,
        spares: spares.as_ref(),
        program,
        started: Rc::default(),
    };
    let interrupt = context.reporter.interrupt("Stopping the test.".to_owned())?;
    let (mut results, cas) = (Vec::new(), cas::create_missing(&compiled, context)?);
    for &scenario in SCENARIOS.iter().filter(|scenario| is_selected(**scenario, request, &with_data)) {
        let begun = Instant::now();
        // Hosts cannot be made new.
        let follows_create = results.len() == 1 || spares.is_some();
        let playing = Box::pin(trial.play(scenario, follows_create));
        let Some(findings) = interrupt.token.run_until_cancelled(playing).await else { break };

        let has_failed = !findings.is_empty();
        results.push(ScenarioResult::new(scenario, milliseconds(begun.elapsed()), findings));
        // The scenarios after these two create the cluster again.
        if has_failed && !matches!(scenario, Scenario::Edit | Scenario::Remove) {
            break;
        }
    }
    // The entries are written for the images of the test, and another system has other units.
    if request.image.is_none() && spares.is_none() {
        trial.report_unused_ignore(&mut results);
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
        unmatched_ignore: ignore.unmatched(),
        hosts: spares.map(|spares| spares.0.hosts).unwrap_or_default(),
        status,
    })
}

fn is_selected(scenario: Scenario, request: &RecipeTest, with_data: &[DesiredNode]) -> bool {
    match scenario {
        Scenario::Create => true,
        Scenario::Stopped if with_data.iter().all(|node| !node.keep) => false,
        Scenario::Foreign if with_data.is_empty() => false,
        Scenario::Units | Scenario::Edit | Scenario::Remove | Scenario::Backup => request.only.contains(&scenario),
        Scenario::Upgrade => request.from.is_some(),
        _ => request.only.is_empty() && request.hosts.is_none() || request.only.contains(&scenario),
    }
}

/// A scenario that was asked for must not pass because it has nothing to do.
fn check_request(request: &RecipeTest, recipe: &Recipe, plan: &TestPlan) -> Result<(), Failure> {
    if request.only.contains(&Scenario::Edit) && plan.edits.is_empty() {
        let message = format!("the recipe `{}` lists no values for the scenario `edit`", request.name);
        return Err(Failure::usage(message, "add them under `test`, as in `edits: [{ vars: { port: 8001 } }]`"));
    }
    if request.only.contains(&Scenario::Upgrade) && request.from.is_none() {
        let message = "the scenario `upgrade` needs an earlier version of the recipe";
        return Err(Failure::usage(message, "name its folder with `--from FOLDER`"));
    }
    if request.only.contains(&Scenario::Backup) {
        backup_scenario::check(recipe, plan)?;
    }
    Ok(())
}

fn cluster_file(name: &str, cluster: &Tree) -> String {
    let span = cluster.span;
    let is_on_hosts = cluster.get("ssh").is_some_and(|settings| settings.get("open_all_ports").is_some());
    let provider = if is_on_hosts { "ssh" } else { DEFAULT_PROVIDER };
    let own = [("cluster", Tree::text(name, span)), ("provider", Tree::text(provider, span))];
    // With this key, sandbox nodes filter their ports as other machines do.
    let filtered = Tree::map([("admit", Tree::seq(Vec::new(), span))], span).merged(cluster);
    emit(&filtered.merged(&Tree::map(own, span)))
}

impl Trial<'_> {
    /// `cas`: those that were created for the test.
    async fn clean_up(&self, keep: bool, cas: &[String]) {
        self.wait_for_commands().await;
        self.remove_foreign_cluster().await;
        let reporter = &self.context.reporter;
        if keep {
            reporter.notice(&format!("The cluster is kept; remove it with: muster down {}", self.cluster));
        } else if let Err(reason) = self.muster(&["down", "--delete-backups"]).await {
            reporter.warning(&reason);
        } else if let Err(failure) = cas::remove_unused(cas, self.context).await {
            reporter.warning(&failure.message());
        }
    }

    async fn play(&self, scenario: Scenario, follows_create: bool) -> Vec<Finding> {
        let mut changes = Changes::new(self, follows_create);
        let mut exposed = Vec::new();
        let playing = async {
            match scenario {
                Scenario::Create => {
                    self.start_cluster().await?;
                    // The commands of the test may start servers of their own.
                    exposed = Box::pin(self.scan()).await?;
                    self.write_and_verify().await?;
                }
                Scenario::Units => Box::pin(self.restart_units()).await?,
                Scenario::Scale => self.scale().await?,
                Scenario::Crash => self.crash().await?,
                Scenario::Replace => self.replace().await?,
                Scenario::Stopped => self.replace_while_stopped().await?,
                Scenario::Foreign => self.refuse_foreign_data().await?,
                Scenario::Restart => {
                    self.muster(&["stop"]).await?;
                    self.muster(&["start"]).await?;
                    self.verify().await?;
                }
                Scenario::Interrupt => {
                    self.muster(&["down", "--delete-backups"]).await?;
                    self.interrupted_up().await.map_err(|error| format!("cannot run `muster up`: {error}"))?;
                    self.create().await?;
                }
                Scenario::Edit => Box::pin(changes.edit()).await?,
                Scenario::Remove => Box::pin(changes.remove()).await?,
                Scenario::Upgrade => Box::pin(changes.upgrade()).await?,
                Scenario::Backup => Box::pin(self.back_up_and_restore()).await?,
            }
            Ok(())
        };
        let end = playing.await;
        let mut findings = changes.into_findings(end);
        findings.append(&mut exposed);
        findings
    }

    fn report_unused_ignore(&self, results: &mut [ScenarioResult]) {
        let unused = self.ignore.unused(results, !self.plan.edits.is_empty());
        if let Some(last) = results.last_mut() {
            last.add(self.errors_if_built_in(unused));
        }
    }

    /// Other recipes get warnings instead, since their tests must keep passing when Muster learns to find more.
    fn errors_if_built_in(&self, findings: Vec<Finding>) -> Vec<Finding> {
        if self.is_built_in {
            return findings;
        }
        for finding in findings {
            self.context.reporter.warning(&finding.to_string());
        }
        Vec::new()
    }

    fn write_file(&self, cluster: &Tree) -> Step {
        fs_err::write(&self.file, cluster_file(&self.cluster, cluster)).map_err(|error| error.to_string())
    }

    async fn create(&self) -> Step {
        self.start_cluster().await?;
        self.write_and_verify().await
    }

    async fn start_cluster(&self) -> Step {
        // The user has allowed that for the hosts, which may have the data of an earlier test.
        let groups = self.groups.iter().filter(|_| self.spares.is_some());
        let allowed: Vec<String> = groups.map(|group| format!("--allow-destroy=@{}", group.name)).collect();
        let args: Vec<&str> = ["up", &self.file].into_iter().chain(allowed.iter().map(String::as_str)).collect();
        self.muster(&args).await
    }

    async fn write_and_verify(&self) -> Step {
        self.eventually(&self.plan.write).await?;
        self.verify().await
    }

    async fn scale(&self) -> Step {
        for group in self.groups.iter().filter(|group| group.population.bounds().min < group.population.bounds().max) {
            for change in ["+1", "-1"] {
                let size = format!("{}={change}", group.name);
                let allowed = format!("--allow-destroy=@{}", group.name);
                let (scaled, loaded) = self.under_load(self.muster(&["scale", &size, &allowed])).await;
                scaled.and(loaded)?;
                self.verify().await?;
            }
        }
        Ok(())
    }

    async fn under_load<T>(&self, change: impl Future<Output = T>) -> (T, Step) {
        self.repeat_during(&self.plan.load, change).await
    }

    /// Repeats the commands until the change has ended, and also returns their first failure.
    async fn repeat_during<T>(&self, probes: &[Probe], change: impl Future<Output = T>) -> (T, Step) {
        let is_done = Cell::new(false);
        let change = async {
            let result = change.await;
            is_done.set(true);
            result
        };
        let load = async {
            while !is_done.get() && !probes.is_empty() {
                for probe in probes {
                    self.probe(probe).await?;
                }
                tokio::time::sleep(PAUSE).await;
            }
            Ok(())
        };
        tokio::join!(Box::pin(change), Box::pin(load))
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

    /// Kills `muster up` when the first unit or reload of a node has started, or when it ends.
    async fn interrupted_up(&self) -> std::io::Result<()> {
        self.context.reporter.notice(&format!("{}: muster up, which is killed", self.cluster));
        let mut up = self.spawn(self.command(&["--jsonl", "up", &self.file]).stderr(Stdio::null()))?;
        if let Some(stdout) = up.stdout.take() {
            let mut events = BufReader::new(stdout).lines();
            let is_service = |event: &str| event.contains("\"reload[") || event.contains("\"units[");
            while events.next_line().await?.is_some_and(|event| !is_service(&event)) {}
        }
        up.kill().await
    }

    async fn verify(&self) -> Step {
        self.eventually(&self.plan.verify).await?;
        self.expect_empty_plan().await
    }

    async fn expect_empty_plan(&self) -> Step {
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
        let own = self.nodes().await?.into_iter().filter(|node| node.group.as_str() != backup_scenario::TARGET);
        let names: Vec<String> = own.map(|node| node.name.to_string()).collect();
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
        command.envs(self.spares.into_iter().flat_map(SpareHosts::variables));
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

    async fn finish(&self, command: Command, failed: &str) -> Step {
        self.output(command, failed).await.map(drop)
    }

    /// Returns the standard output of a command that has succeeded.
    async fn output(&self, mut command: Command, failed: &str) -> Result<String, String> {
        let output = async { self.spawn(command.stderr(Stdio::piped()))?.wait_with_output().await };
        let output = output.await.map_err(|error| format!("cannot run {}: {error}", self.program.display()))?;
        if output.status.success() {
            return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
        }
        let text = [output.stderr, output.stdout].concat();
        let text = String::from_utf8_lossy(&text);
        let lines: Vec<&str> = text.lines().collect();
        Err(format!("{failed}\n{}", lines[lines.len().saturating_sub(LINES_MAX)..].join("\n")))
    }
}
