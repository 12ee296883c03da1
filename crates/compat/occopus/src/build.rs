//! `occopus-build`: builds an infrastructure, or reconfigures one.

use std::path::Path;

use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_cluster::context::Context;
use muster_doc::SourceMap;
use muster_engine::{Exit, Outcome};
use muster_occopus::with_imports;
use muster_types::Phase;
use muster_types::text;

use crate::args::Build;
use crate::log_format::OccopusLog;
use crate::records::{Record, new_id};
use crate::session::{BuildRequest, Session, compile_record};
use crate::{definitions, settings};

pub(crate) async fn run(args: Build, context: &Context, voice: &OccopusLog) -> Result<ExitStatus, Failure> {
    let configuration = settings::configuration(args.files.config.as_deref(), voice)?;
    let auth_data = settings::check_credentials(args.auth.auth_data.as_deref(), voice)?;
    let session = Session::open(context, voice);
    let id = args.infra_id.clone().unwrap_or_else(new_id);
    let mut record = described(&args, &id, &session)?;
    record.auth_data = auth_data.or(record.auth_data);
    let compiled = compile_record(&record, context)?;
    if !compiled.warnings.is_empty() {
        context.reporter.diagnostics(&compiled.warnings, &compiled.sources);
    }
    if configuration.dry_run {
        voice.info("Dry run: nothing is created. Planned changes:");
        voice.info(session.plan(&record).await?.to_string().trim_end());
        voice.plain(&id);
        return Ok(ExitStatus::DONE);
    }
    let is_new = session.records.find(&id)?.is_none();
    if is_new {
        // Stored before anything is created, so that `occopus-destroy` can remove it.
        session.records.put(&record)?;
    }
    match &args.infra_id {
        Some(id) => voice.info(&format!("Updating infrastructure: '{id}'")),
        None => voice.info(&format!("Submitted infrastructure: '{id}'")),
    }
    let interrupt = context.reporter.resumable(&format!("occopus-build {} -i {id}", args.file.display()))?;
    let order = BuildRequest {
        command: "occopus-build",
        new: (!is_new).then_some(record),
        replace: args.replace,
        repeated: false,
    };
    let outcome = session.pass(&id, order, interrupt.token.clone()).await?;
    if outcome.exit != Exit::Done {
        let again = format!("occopus-build {} -i {id}", args.file.display());
        unfinished(&outcome, &again, voice);
        voice.error(&format!(
            "Infrastructure '{id}' is not complete. Nodes that were built are kept: continue with `{again}`, or remove it with \
             `occopus-destroy -i {id}`"
        ));
        return Ok(interrupt.status().unwrap_or(ExitStatus::FAILED));
    }
    closing_list(&id, &session, voice).await?;
    voice.plain(&id);
    Ok(ExitStatus::DONE)
}

/// Reads the current description of the infrastructure.
fn described(args: &Build, id: &str, session: &Session) -> Result<Record, Failure> {
    let source = muster_cluster::file::read::source(Some(&args.file), None).map_err(|failure| match failure {
        Failure::Error { error, status, .. } => {
            Failure::of(error, "give an infrastructure description, such as infra.yaml", status)
        }
        rejected @ Failure::Rejected { .. } => rejected,
    })?;
    let description = text::decode(&source.path, &source.text)?;
    let known = session.records.find(id)?;
    let mut record = match known {
        Some(record) => record,
        None => Record::new(id, &infra_name(&description))?,
    };
    let mut sources = SourceMap::default();
    let loader = &mut |path: &Path| definitions::bounded(path);
    record.description = with_imports(&mut sources, &source.path, &description, loader)
        .map_err(|diagnostics| Failure::Rejected { sources, diagnostics })?;
    // `occopus-maintain` may run in another folder.
    record.path = std::path::absolute(&args.file)?.display().to_string();
    record.definitions = session.imported()?;
    record.provider = args.ours.provider.clone().or(record.provider);
    Ok(record)
}

/// Returns the name if it can be read; other mistakes in the description are reported when it is compiled.
pub(crate) fn infra_name(description: &str) -> String {
    let mut sources = SourceMap::default();
    let id = sources.add("description", description);
    let (tree, _, _) = muster_doc::parse_tagged(&sources, id, &["!yaml_import", "!text_import"]);
    let name = tree.as_ref().and_then(|tree| tree.get("infra_name")?.as_str());
    name.map(|name| name.chars().filter(|c| c.is_ascii_alphanumeric() || *c == '-').collect()).unwrap_or_default()
}

/// Reports every node that is not ready, with the reason, its last log lines and a hint. `again` is the command that continues.
pub(crate) fn unfinished(outcome: &Outcome, again: &str, voice: &OccopusLog) {
    for node in outcome.nodes.iter().filter(|node| node.phase != Phase::Ready) {
        let step = node.step.as_ref().map(|step| format!(", {step}")).unwrap_or_default();
        voice.error(&format!("Node {} is {}{step}: {}", node.name, node.phase, node.reason));
        for line in &node.log {
            voice.note(&format!("    {line}"));
        }
        // `muster up` would create a separate cluster from the same file.
        let hint =
            node.hint.replace("`muster up`", &format!("`{again}`")).replace("`muster up ", &format!("`{again} "));
        voice.printer().hint(&hint);
    }
    for leftover in &outcome.leftovers {
        voice.error(&format!("Not removed: {leftover}"));
    }
}

/// Prints the closing lines of Occopus, which scripts and users expect.
async fn closing_list(id: &str, session: &Session, voice: &OccopusLog) -> Result<(), Failure> {
    voice.info(&format!("Query infrastructure details: '{id}'"));
    let report = session.report(id).await?;
    voice.info(&format!("Submitted infrastructure: '{id}'"));
    voice.info("List of nodes/instances/addresses:");
    list(&report, None, voice);
    Ok(())
}

pub(crate) fn list(report: &crate::rest::Report, filter: Option<&str>, voice: &OccopusLog) {
    for node in report.nodes.iter().filter(|node| filter.is_none_or(|filter| node.name.contains(filter))) {
        voice.info(&format!("{}:", node.name));
        for instance in &node.instances {
            voice.info(&format!("  {}:", instance.id));
            for address in &instance.addresses {
                voice.info(&format!("    {address}"));
            }
        }
    }
}
