//! Injects faults into a temporary copy of a cluster.
//!
//! `schedule` plans the faults, `controller` repairs the cluster meanwhile by running `muster up` repeatedly, `watch`
//! measures the effects, and `run` combines them.

mod controller;
mod run;
mod schedule;
mod watch;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::Duration;

use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_cluster::context::Context;
use muster_cluster::file::read::ReadOptions;
use muster_cluster::open::{ClusterFile, EngineOptions};
use muster_cluster::resources::expiry::pending;
use muster_cluster::run::{Consent, FileGoal, Goal, Progress, RemovalGoal, approve, carry_out, execute, plan, remove};
use muster_cluster::state::lease;
use muster_cluster::store::reaper;
use muster_engine::compile::Compiled;
use muster_engine::{Exit, Outcome};
use muster_spec::DEFAULT_PROVIDER;
use muster_types::{ClusterName, NodeName, Phase};
use tokio_util::sync::CancellationToken;

use run::Trial;

pub use controller::Account;
pub use schedule::{Disruption, Fault, Target};
pub use watch::{NodeLoss, Verdict};

/// Suffix of the copy's name.
const ENDING: &str = "-chaos";

/// Maximum length of cluster names.
const NAME_MAX: usize = 63;

/// If this process dies, the copy expires this long after the test should have ended.
const FORGOTTEN_AFTER: Duration = Duration::from_mins(15);

pub struct ChaosRequest {
    pub file: Option<PathBuf>,
    pub reading: ReadOptions,
    /// Default: random.
    pub seed: Option<u64>,
    /// How long to inject faults.
    pub duration: Duration,
    /// How long the copy may take to recover.
    pub patience: Duration,
}

/// `at` is the time since the first fault.
#[derive(Clone, Copy)]
pub enum ChaosEvent<'a> {
    /// The copy could not be created.
    NotReady(&'a Outcome),
    Step {
        at: Duration,
        text: &'a str,
    },
    /// A node has become ready, or is not ready any more.
    Readiness {
        at: Duration,
        node: &'a NodeName,
        phase: Phase,
        reason: &'a str,
        ready: usize,
        total: usize,
    },
}

/// A test whose faults are planned.
pub struct ChaosTest {
    /// The name of the copy.
    pub name: ClusterName,
    pub seed: u64,
    pub disruptions: Vec<Disruption>,
    compiled: Compiled,
    reading: ReadOptions,
    nodes: usize,
    duration: Duration,
    patience: Duration,
}

impl ChaosTest {
    pub fn plan(request: ChaosRequest, context: &Context) -> Result<Self, Failure> {
        let file = request.file.or_else(|| muster_cluster::file::read::default_file().ok().map(Path::to_owned));
        if file.as_deref().is_some_and(|file| file.as_os_str() == "-") {
            let hint = "save it to a file first: it is read repeatedly";
            return Err(Failure::usage("the file cannot be standard input", hint));
        }
        let provider = request.reading.provider.clone().unwrap_or_else(|| DEFAULT_PROVIDER.to_owned());
        let reading = ReadOptions { provider: Some(provider), ..request.reading };
        let name = copy_of(&reading.name.clone().map_or_else(|| context.described(file.as_deref()), Ok)?)?;
        let reading = ReadOptions { name: Some(name.clone()), ..reading };
        let compiled = context.compile(file.as_deref(), &reading)?;
        let seed = request.seed.unwrap_or_else(|| u64::from(rand::random::<u32>()));
        let nodes: Vec<NodeName> =
            compiled.desired(&BTreeMap::new(), &BTreeMap::new()).into_iter().map(|node| node.name).collect();
        let disruptions = schedule::schedule(seed, request.duration, &nodes);
        Ok(Self {
            name,
            seed,
            disruptions,
            compiled,
            reading,
            nodes: nodes.len(),
            duration: request.duration,
            patience: request.patience,
        })
    }

    /// Creates the copy, injects the faults, and removes the copy. `None` if it was interrupted.
    pub async fn run(self, on_event: &dyn Fn(ChaosEvent<'_>), context: &Context) -> Result<Option<Verdict>, Failure> {
        let Self { name, seed, disruptions, mut compiled, reading, nodes, duration, patience } = self;
        if context.store()?.cluster(&name).await?.is_some() {
            let hint = format!("if no other test is running, remove it: `muster down {name}`");
            return Err(Failure::usage(format!("the copy {name} already exists"), hint));
        }
        let again = format!("muster chaos {} --seed {seed}", compiled.path);
        context.reporter.notice(&format!("{name}: {nodes} nodes, {} faults; repeat with: {again}", disruptions.len()));
        let interrupt = context.reporter.interrupt(format!("Stopping the test and removing the copy {name}."))?;
        let opened = context.create(&mut compiled).await?;
        let cluster = ClusterFile { compiled, opened };
        let ClusterFile { compiled, opened } = &cluster;
        let expires = duration + patience + FORGOTTEN_AFTER;
        let tried = async {
            let built = build(&cluster, expires, interrupt.token.clone(), context).await?;
            if built.exit != Exit::Done {
                on_event(ChaosEvent::NotReady(&built));
                let status = ExitStatus(built.exit.code());
                return Err(Failure::new(
                    "the copy did not become ready, so no fault was injected",
                    "see above",
                    status,
                ));
            }
            let engine = opened.engine("chaos", EngineOptions::default())?.engine;

            let repair = repair(&compiled.path, &reading, expires);
            let trial = Trial { compiled, opened, engine: &engine, disruptions, patience, repair, on_event };
            run::run(&trial, &interrupt.token).await
        };
        let tried = tried.await;
        let cleaned = clean(&name, context).await;
        let verdict = tried?;
        cleaned?;
        Ok(verdict)
    }
}

fn copy_of(name: &ClusterName) -> Result<ClusterName, Failure> {
    let kept: String = name.as_str().chars().take(NAME_MAX - ENDING.len()).collect();
    let name = format!("{}{ENDING}", kept.trim_end_matches('-'));
    name.parse().map_err(|error| Failure::usage(error, "give the copy a name with `--name`"))
}

async fn build(
    cluster: &ClusterFile,
    expires: Duration,
    token: CancellationToken,
    context: &Context,
) -> Result<Outcome, Failure> {
    let mut ready = cluster.opened.engine("chaos", EngineOptions::default())?;
    lease::take(&ready.engine, &cluster.opened.name, context).await?;

    let goal = Goal::Apply(FileGoal { expires: Some(expires), ..FileGoal::whole(cluster) });
    let result = carry_out(&mut ready, goal, &Consent::yes(), token, context).await;
    reaper::call(&context.paths)?;
    ready.engine.release().await?;
    Ok(result?.outcome)
}

/// Arguments of the command that repairs the copy.
fn repair(file: &str, reading: &ReadOptions, expires: Duration) -> Vec<OsString> {
    // `--direct`, so that the process that is killed and paused does the work itself, even if a controller runs.
    let mut args: Vec<OsString> =
        ["up", file, "--direct", "--yes", "--allow-destroy=1000", "--no-drain"].map(OsString::from).into();
    let mut option = |name: &str, value: Option<OsString>| {
        if let Some(value) = value {
            args.extend([OsString::from(name), value]);
        }
    };
    option("--provider", reading.provider.as_ref().map(OsString::from));
    option("--image", reading.image.as_ref().map(OsString::from));
    option("--node-definitions", reading.nodes.as_ref().map(OsString::from));
    option("--name", reading.name.as_ref().map(|name| name.as_str().into()));
    for profile in &reading.profiles {
        option("--profile", Some(profile.into()));
    }
    option("--expires", Some(format!("{}s", expires.as_secs()).into()));
    args.extend(reading.agent.map(|agent| if agent { "--agent" } else { "--no-agent" }.into()));
    args
}

/// Removes the copy completely.
async fn clean(name: &ClusterName, context: &Context) -> Result<(), Failure> {
    if context.store()?.cluster(name).await?.is_none() {
        return remove::finish(context, name);
    }
    context.reporter.notice(&format!("removing {name}"));
    let opened = context.open(Some(name.as_str())).await?;
    let mut ready = opened.engine("chaos", EngineOptions::default())?;
    lease::take(&ready.engine, name, context).await?;

    let proposal = plan(&ready.engine, Goal::Remove(RemovalGoal::by_user(&opened)), context).await?;
    let approved = approve(proposal, &Consent::yes())?;
    let outcome = execute(&mut ready, approved, Progress::Hidden, CancellationToken::new()).await?.outcome;

    pending::settle(context).await?;
    if outcome.exit == Exit::Done {
        return Ok(());
    }
    let message = format!("{name} was not removed completely: {}", outcome.leftovers.join("; "));
    Err(Failure::new(message, format!("remove it: `muster down {name}`"), ExitStatus::PARTLY))
}
