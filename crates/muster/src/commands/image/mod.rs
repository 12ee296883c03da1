//! `muster image`: builds, lists and removes the images that machines start from.

mod build;
mod import;
pub(super) mod progress;

use clap::Subcommand;
use muster_app::document::{DocumentType, VERSION, Version};
use muster_app::documents;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_app::units::{age, bytes};
use muster_console::context::CommandContext;
use muster_console::output::Printer;
use muster_console::output::table::table;
use muster_operations::images::{self, image_builder};
use muster_provider::{BuiltImage, ImageId};
use schemars::JsonSchema;
use serde::Serialize;

use crate::declaration::{Declaration, Execution, Route, Run, Section};

/// Build, list and remove the images that machines start from
///
/// A base image is built once; each set of packages is a layer on top of it, and is also built once. `muster up` builds
/// what it needs.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  muster image ls                                  list images with their users\n  \
                  muster image build debian-12                     a base image\n  \
                  muster image build debian-12 --with munge,slurmd a base image with packages\n  \
                  muster image build -f cluster.yaml               all images that a file needs\n  \
                  muster image build -f cluster.yaml --refresh     again, with current packages\n  \
                  muster image import fedora fedora.tar            import a tar or OCI archive\n  \
                  muster image build --provider qemu               Debian for virtual machines\n  \
                  muster image import rocky rocky.qcow2            import a disk for virtual machines\n  \
                  muster image rm 3fa94c01b2d7                     remove an unused image\n  \
                  muster image prune                               remove all unused images"
)]
pub(crate) struct Args {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// List images with their packages, size and users
    Ls(OnProvider),
    Build(build::Args),
    Import(import::Args),
    /// Remove an unused image
    Rm {
        /// Its id or the first digits of it, as shown by `muster image ls`, or the name of a base image
        #[arg(required = true, value_name = "IMAGE")]
        ids: Vec<String>,
        #[command(flatten)]
        provider: OnProvider,
    },
    /// Remove all unused images, and leftovers of interrupted builds
    Prune {
        #[command(flatten)]
        provider: OnProvider,
    },
}

#[derive(Debug, Clone, clap::Args)]
struct OnProvider {
    /// The provider of the images
    #[arg(long, value_name = "NAME", default_value = muster_spec::DEFAULT_PROVIDER)]
    provider: String,
}

/// Images that machines can start from.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct ImageList<'a> {
    version: Version,
    images: &'a [BuiltImage],
}

/// An image that was imported.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct ImportedImage<'a> {
    version: Version,
    image: &'a BuiltImage,
}

/// The ids of the images that were removed.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct RemovedImages<'a> {
    version: Version,
    removed: &'a [ImageId],
}

/// The unused images that were removed.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct PrunedImages<'a> {
    version: Version,
    removed: &'a [BuiltImage],
}

documents! {
    const DOCUMENTS:
    "image-import" => ImportedImage<'_>,
    "image-ls" | "image-build" => ImageList<'_>,
    "image-prune" => PrunedImages<'_>,
    "image-rm" => RemovedImages<'_>,
}

pub(crate) const COMMAND: Declaration<Args> = Declaration {
    section: Some(Section::Files(6)),
    documents: &[
        DOCUMENTS,
        &[
            DocumentType::of::<muster_api::EventBody>("image-build-line"),
            DocumentType::of::<muster_api::EventBody>("image-import-line"),
        ],
    ],
    execution: |_| Execution::new(Route::Here),
    run: Run::Command(|args, context| Box::pin(run(args, context))),
};

async fn run(args: Args, context: &CommandContext) -> Result<ExitStatus, Failure> {
    match args.action {
        Action::Ls(provider) => list(&provider, context).await,
        Action::Build(args) => build::run(args, context).await,
        Action::Import(args) => import::run(args, context).await,
        Action::Rm { ids, provider } => remove(&ids, &provider, context).await,
        Action::Prune { provider } => prune(&provider, context).await,
    }
}

async fn list(provider: &OnProvider, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let images = image_builder(&provider.provider, context)?.list().await?;
    let printer = &context.printer;
    if !printer.is_text() {
        printer.json(&ImageList { version: VERSION, images: &images })?;
    } else if images.is_empty() {
        let is_default = provider.provider == muster_spec::DEFAULT_PROVIDER;
        let option = if is_default { String::new() } else { format!(" --provider {}", provider.provider) };
        printer.note(&format!("There are no images. Build one with: muster image build debian-12{option}"));
    } else {
        printer.line(&shown(printer, &images));
    }
    for other in context.factories()?.iter().filter(|other| printer.is_text() && other.name() != provider.provider) {
        // A cloud needs credentials and a network, so it is asked only when it is named.
        if other.machine_kind().is_local
            && let Some(image_builder) =
                other.image_builder(context.paths.images(), context.documents().at("image-builds").at(other.name()))?
            && !image_builder.list().await?.is_empty()
        {
            printer.hint(&format!("another provider has images: `muster image ls --provider {}`", other.name()));
        }
    }
    Ok(ExitStatus::DONE)
}

/// Lists machines by name, and the number of images based on it.
fn users(BuiltImage { used_by, base_of, .. }: &BuiltImage) -> String {
    let images = match base_of.as_slice() {
        [] => None,
        [id] => Some(format!("image {id}")),
        several => Some(format!("{} images", several.len())),
    };
    let users: Vec<String> = images.into_iter().chain(used_by.iter().skip(base_of.len()).cloned()).collect();
    if users.is_empty() { "-".to_owned() } else { users.join(", ") }
}

fn shown(printer: &Printer, images: &[BuiltImage]) -> String {
    let rows = images.iter().map(|image| {
        let packages: Vec<&str> = image.packages.iter().map(String::as_str).collect();
        let packages = if packages.is_empty() { "(base)".to_owned() } else { packages.join(" ") };
        vec![image.id.to_string(), image.image.clone(), packages, bytes(image.bytes), age(image.built_at), users(image)]
    });
    table(printer, &["ID", "IMAGE", "PACKAGES", "SIZE", "AGE", "USED BY"], rows)
}

async fn remove(ids: &[String], provider: &OnProvider, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let wanted = images::remove(ids, &provider.provider, context).await?;
    if !context.printer.is_text() {
        context.printer.json(&RemovedImages { version: VERSION, removed: &wanted })?;
    }
    Ok(ExitStatus::DONE)
}

async fn prune(provider: &OnProvider, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let Some(removed) = images::prune(&provider.provider, context).await? else {
        context.printer.note("Nothing was changed.");
        return Ok(ExitStatus::FAILED);
    };
    if context.printer.is_text() {
        let noun = if removed.len() == 1 { "image" } else { "images" };
        let freed = bytes(removed.iter().map(|image| image.bytes).sum());
        context.printer.note(&format!("{} {noun} removed, {freed} freed", removed.len()));
    } else {
        context.printer.json(&PrunedImages { version: VERSION, removed: &removed })?;
    }
    Ok(ExitStatus::DONE)
}
