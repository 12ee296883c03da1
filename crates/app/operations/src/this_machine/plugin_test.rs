//! Runs the contract suite of providers against a plug-in, and removes its machines afterwards.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Instant;

use async_trait::async_trait;
use muster_api::{AGENT_PORT, BOOTSTRAP_VERSION, Bootstrap};
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_app::units::duration;
use muster_cluster::context::Context;
use muster_cluster::file::provider_settings;
use muster_pki::Authority;
use muster_provider::contract::{self, Outcome};
use muster_provider::{Credentials, Documents, Factory, ImageContent, MachineRequest, OpenContext, Size, Tags};
use muster_stdx::{FileLock, LockMode};
use muster_types::{ClientToken, ClusterName, NodeName, Redacted};
use schemars::JsonSchema;
use serde::Serialize;

/// The machines of a test are named as if they belonged to this cluster.
const CLUSTER: &str = "provider-test";

/// The contract suite for one plug-in.
#[async_trait(?Send)]
pub trait Suite {
    fn program(&self) -> &Path;
    fn opening(&self) -> &OpenContext;
    async fn check(&self) -> Result<(), Failure>;
    async fn run_case(&self, name: &str) -> Result<Outcome, Failure>;
    async fn clean_up(&self) -> Result<(), Failure>;
}

#[derive(Debug, Serialize, JsonSchema)]
pub struct ContractCase {
    name: &'static str,
    /// `passed`, `skipped` or `failed`.
    pub result: &'static str,
    /// Why it has not passed.
    reason: Option<String>,
}

/// Runs all cases if `only` is empty. Returns `None` if the user declines.
pub async fn test(
    suite: &dyn Suite,
    only: &[String],
    context: &Context,
) -> Result<Option<(Vec<ContractCase>, ExitStatus)>, Failure> {
    let path = suite.program().display();
    let notice = format!("This creates real machines with {path}, at most 8 at a time. They may cost money.");
    context.reporter.notice(&notice);
    if !context.confirm("Create them?")? {
        return Ok(None);
    }

    let _lock = lock(suite.opening())?;
    suite.check().await?;
    suite.clean_up().await?;

    let interrupt = context.reporter.interrupt("Removing the machines of the test.".to_owned())?;
    let mut cases = Vec::new();
    let ran = interrupt.token.run_until_cancelled(run_cases(suite, only, &mut cases, context)).await;
    suite.clean_up().await?;
    ran.transpose()?;

    let status = if cases.iter().any(|case| case.result == "failed") { ExitStatus::FAILED } else { ExitStatus::DONE };
    Ok(Some((cases, interrupt.status().unwrap_or(status))))
}

async fn run_cases(
    suite: &dyn Suite,
    only: &[String],
    cases: &mut Vec<ContractCase>,
    context: &Context,
) -> Result<(), Failure> {
    for name in contract::names() {
        if !only.is_empty() && only.iter().all(|only| only != name) {
            continue;
        }
        let begun = Instant::now();
        let (result, reason) = match suite.run_case(name).await? {
            Outcome::Passed => ("passed", None),
            Outcome::Skipped(reason) => ("skipped", Some(reason)),
            Outcome::Failed(reason) => ("failed", Some(reason)),
        };
        let detail = reason.clone().unwrap_or_else(|| duration(begun.elapsed().as_millis()));
        context.reporter.notice(&format!("{result:<8} {name}: {detail}"));
        cases.push(ContractCase { name, result, reason });
    }
    Ok(())
}

/// `settings` are those of the provider, as YAML.
pub fn opening(factory: &dyn Factory, settings: Option<&str>, context: &Context) -> Result<OpenContext, Failure> {
    let settings = provider_settings::read(factory, settings)?;
    Ok(OpenContext {
        scope: CLUSTER.to_owned(),
        documents: Documents::in_memory(),
        // The scope follows from this folder, so each run finds the machines of earlier ones.
        data_dir: context.paths.runtime.join(format!("{CLUSTER}-{}", factory.name())),
        runtime_dir: context.paths.runtime.clone(),
        settings,
        credentials: Credentials::new(),
        images: context.paths.images(),
    })
}

/// Its agent starts, and accepts no orders: the key of the CA and the token are discarded.
pub fn request(image: Option<String>) -> Result<MachineRequest, Failure> {
    let cluster = ClusterName::new(CLUSTER).expect("it is a name");
    let name = NodeName::new("contract-1").expect("it is a name");
    let bootstrap = Bootstrap {
        version: BOOTSTRAP_VERSION,
        ca: Authority::open_or_create(&Documents::in_memory(), &cluster)?.ca_pem().to_owned(),
        cluster,
        node: name.clone(),
        token_sha256: muster_pki::token_hash(muster_pki::new_token()?.expose()),
        port: AGENT_PORT,
    };
    Ok(MachineRequest {
        name,
        token: ClientToken::new(CLUSTER),
        tags: Tags::new(),
        image,
        size: Size::default(),
        content: ImageContent::default(),
        shared_folders: BTreeSet::new(),
        host_folders: Vec::new(),
        settings: None,
        user_data: Redacted::new(serde_json::to_string(&bootstrap).map_err(anyhow::Error::from)?),
    })
}

/// Two runs would remove each other's machines.
fn lock(opening: &OpenContext) -> Result<FileLock, Failure> {
    muster_stdx::create_private_dir(&opening.runtime_dir)?;
    let file = muster_stdx::append_private(&opening.data_dir.with_extension("lock"))?;
    FileLock::try_acquire(file, LockMode::Exclusive)?
        .ok_or_else(|| Failure::usage("another command is testing this plug-in", "wait until it has ended"))
}
