//! `muster file import occopus`: converts an infrastructure with its node definitions into an equivalent cluster file.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use muster_app::document::{VERSION, Version};
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_app::paths;
use muster_authoring::new_file::{require_unused, write_new};
use muster_cluster::file::read::{folder, source};
use muster_console::context::CommandContext;
use muster_doc::DiagnosticDocument;
use muster_engine::compile::{Compiled, Options, Source};
use muster_files::Disk;
use muster_occopus::Imported;
use muster_occopus_compile::{
    CompiledExt as _, DEFINITIONS_FILE, NodeDefinitions, Occopus, compile, differences, is_infrastructure,
};
use muster_types::ClusterName;
use schemars::JsonSchema;
use serde::Serialize;

use crate::definitions;
use crate::state_dir::OccopusDir;

/// Convert an Occopus infrastructure with its node definitions. Before anything is written, the result is compared with the
/// original: nodes, order, checks, and the configuration of each node
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  muster file import occopus tutorials/slurm-cluster --provider local\n  muster file import occopus \
                        infra.yaml --node-definitions nodes.yaml -o demo/cluster.yaml\n  muster file import occopus . --provider local -o -   \
                        only print it"
)]
pub struct Args {
    /// The infrastructure description, or its folder
    #[arg(value_name = "DIR|FILE")]
    from: PathBuf,
    /// The node definitions; default: `nodes/node_definitions.yaml` in the same folder
    #[arg(long = "node-definitions", alias = "nodes", value_name = "FILE")]
    nodes: Option<PathBuf>,
    /// The cluster file to write; long documents go to `cloud-init` next to it. `-` prints everything as one document
    #[arg(short, long, value_name = "FILE", default_value = paths::DEFAULT_FILE)]
    output: PathBuf,
    /// The provider that creates the machines, instead of every resource section
    #[arg(long, value_name = "NAME")]
    provider: Option<String>,
}

/// The cluster file that was created.
#[derive(Debug, Serialize, JsonSchema)]
pub struct ImportResult<'a> {
    version: Version,
    cluster: &'a ClusterName,
    /// How many nodes it describes.
    nodes: usize,
    /// The files that were written, the cluster file last.
    files: Vec<String>,
    /// The content of the cluster file, with `-o -`.
    text: Option<&'a str>,
    warnings: Vec<DiagnosticDocument<'a>>,
}

muster_app::documents! {
    /// Those whose types belong to this crate.
    pub const DOCUMENTS:
    "import-occopus" => ImportResult<'_>,
}

pub fn run(args: &Args, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let show = args.output == Path::new("-");
    let source = source(Some(&infrastructure(&args.from)?), None)?;
    let imported = imported(&source.folder, context)?;
    let definitions = match &args.nodes {
        Some(path) => NodeDefinitions::File(path),
        None => NodeDefinitions::Beside { imported: imported.as_slice() },
    };
    let mut original = compiled(&source, definitions, args.provider.as_deref(), context)?;
    let (imported, found) = original.import(args.provider.as_deref(), !show);
    let warnings: Vec<_> = original.warnings.iter().cloned().chain(found.iter().cloned()).collect();
    let Some(imported) = imported else {
        return Err(Failure::Rejected { sources: original.sources, diagnostics: found });
    };
    if context.printer.is_text() && !warnings.is_empty() {
        context.printer.diagnostics(&warnings, &original.sources);
    }
    let nodes = compare(&original, &imported, context)?;
    if show && context.printer.is_text() {
        context.printer.data(&imported.cluster);
        return Ok(ExitStatus::DONE);
    }
    let written = if show { Vec::new() } else { write(&imported, &args.output)? };
    if !context.printer.is_text() {
        context.printer.json(&ImportResult {
            version: VERSION,
            cluster: &original.spec.name.value,
            nodes,
            files: written.iter().map(|path| path.display().to_string()).collect(),
            text: show.then_some(&imported.cluster),
            warnings: muster_doc::documents(&warnings, &original.sources),
        })?;
        return Ok(ExitStatus::DONE);
    }
    for path in &written {
        context.printer.line(&format!("wrote {}", path.display()));
    }
    let noun = if nodes == 1 { "node" } else { "nodes" };
    context.printer.line(&format!(
        "{}: {nodes} {noun}, with the same order, configuration and checks as the original",
        original.spec.name.value
    ));
    context.printer.hint(&format!("`muster plan {}` shows what `muster up` would do", args.output.display()));
    Ok(ExitStatus::DONE)
}

/// Reads the definitions that `occopus-import` stored, if the infrastructure has no file of node definitions.
fn imported(folder: &Path, context: &CommandContext) -> Result<Option<Source>, Failure> {
    if folder.join(DEFINITIONS_FILE).exists() {
        return Ok(None);
    }
    definitions::imported(&OccopusDir::at(&context.paths))
}

/// Finds the only infrastructure description in a folder.
fn infrastructure(from: &Path) -> Result<PathBuf, Failure> {
    if !from.is_dir() {
        return Ok(from.to_owned());
    }
    let mut found = Vec::new();
    for entry in fs_err::read_dir(from)? {
        let path = entry?.path();
        let yaml = path.extension().is_some_and(|ending| ending == "yaml" || ending == "yml");
        if yaml && path.is_file() && is_infrastructure(&source(Some(&path), None)?) {
            found.push(path);
        }
    }
    found.sort();
    match found.as_slice() {
        [one] => Ok(one.clone()),
        [] => Err(Failure::usage(
            format!("{} has no infrastructure description (a YAML file with `infra_name:`)", from.display()),
            format!("give the file; its node definitions are expected in {DEFINITIONS_FILE} in the same folder"),
        )),
        several => {
            let names: Vec<String> = several.iter().map(|path| path.display().to_string()).collect();
            Err(Failure::usage(
                format!("{} has {} infrastructure descriptions", from.display(), names.len()),
                format!("choose one: {}", names.join(", ")),
            ))
        }
    }
}

fn compiled(
    source: &Source,
    definitions: NodeDefinitions<'_>,
    provider: Option<&str>,
    context: &CommandContext,
) -> Result<Compiled, Failure> {
    let occopus = Occopus { definitions, ..Occopus::default() };
    context.allowing_missing_providers(|factories| {
        compile(
            source.clone(),
            &Options {
                provider,
                image: None,
                name: None,
                agent: None,
                profiles: &[],
                factories,
                files: &Disk::within(None),
            },
            occopus,
        )
        .map_err(|rejected| Failure::Rejected { sources: rejected.sources, diagnostics: rejected.diagnostics })
    })
}

/// Reads the cluster file as `up` will, and compares it with the original. Returns the number of its nodes.
fn compare(original: &Compiled, imported: &Imported, context: &CommandContext) -> Result<usize, Failure> {
    let trial = tempfile::tempdir()?;
    put(imported, trial.path(), Path::new(paths::DEFAULT_FILE))?;
    let source = Source {
        path: "the imported file".to_owned(),
        text: imported.cluster.clone().into_bytes(),
        folder: trial.path().to_owned(),
    };
    let native = compiled(&source, NodeDefinitions::Given(&[]), None, context)?;
    let differences = differences(original, &native);
    let Some(first) = differences.first() else {
        return Ok(native.desired(&BTreeMap::new(), &BTreeMap::new()).len());
    };
    let shown: Vec<String> = differences.iter().take(5).map(|found| format!("{}: {}", found.of, found.what)).collect();
    let message = format!(
        "the imported cluster file differs from the original in {} places: {}",
        differences.len(),
        shown.join("; ")
    );
    let hint =
        format!("nothing was written; simplify the configuration of `{}`, or keep using the Occopus files", first.of);
    Err(Failure::new(message, hint, ExitStatus::BAD_FILE))
}

/// Writes the cluster file last, so that all files that it refers to exist.
fn write(imported: &Imported, output: &Path) -> Result<Vec<PathBuf>, Failure> {
    let folder = folder(output);
    let beside = imported.files.keys().map(|path| folder.join(path));
    let all: Vec<PathBuf> = beside.chain([output.to_owned()]).collect();
    all.iter().try_for_each(|path| require_unused(path))?;
    let name = output.file_name().ok_or_else(|| {
        Failure::usage(format!("{} is not a file name", output.display()), "give a file, as in `-o cluster.yaml`")
    })?;
    put(imported, &folder, Path::new(name))?;
    Ok(all)
}

fn put(imported: &Imported, folder: &Path, name: &Path) -> Result<(), Failure> {
    let beside = imported.files.iter().map(|(path, text)| (folder.join(path), text));
    for (path, text) in beside.chain([(folder.join(name), &imported.cluster)]) {
        // Variables may be secrets, so only the owner may read the files.
        write_new(&path, text, 0o600)?;
    }
    Ok(())
}
