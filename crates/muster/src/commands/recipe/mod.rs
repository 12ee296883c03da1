//! `muster recipe`: lists, shows, creates, fetches and tests recipes.

mod add;
mod new;
mod show;
mod test;

use std::path::{Path, PathBuf};

use muster_app::document::{DocumentType, VERSION, Version};
use muster_app::documents;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_authoring::recipe::content::RecipeContent;
use muster_authoring::recipe::test::RecipeTestResult;
use muster_authoring::recipe::{ListedRecipe, describe, origin};
use muster_console::context::CommandContext;
use muster_console::output::table::table;
use muster_engine::compile::recipes;
use muster_files::Disk;
use muster_recipe::Recipe;
use schemars::JsonSchema;
use serde::Serialize;

use crate::declaration::{Declaration, Execution, Route, Run, Section};

/// List, write, fetch and test recipes, which define the function of machines
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  muster recipe ls                list all recipes\n  muster recipe show hello        \
                        show what it does, and its variables\n  muster recipe show slurm/head   one of its roles\n  \
                        muster recipe new mine          write a first recipe\n  muster recipe test mine         test it with failures"
)]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// List the recipes: built-in ones, and those in `recipes` next to the cluster file
    #[command(after_help = "Examples:\n  muster recipe ls\n  muster recipe ls work/cluster.yaml   also those in \
                            work/recipes\n  muster recipe ls --json")]
    Ls {
        /// The cluster file; default: the one in this folder
        file: Option<PathBuf>,
    },
    /// Show what a recipe does: its variables, software, files, secrets and hooks
    #[command(after_help = "Examples:\n  muster recipe show hello\n  muster recipe show slurm/head\n  \
                            muster recipe show mine work/cluster.yaml\n  muster recipe show hello --json")]
    Show {
        /// A recipe, or one of its roles
        #[arg(value_name = "NAME[/ROLE]")]
        name: String,
        /// The cluster file; default: the one in this folder
        file: Option<PathBuf>,
    },
    New(new::Args),
    Add(add::Args),
    Test(test::Args),
}

/// A recipe that was written into the folder `recipes`.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct Written<'a> {
    version: Version,
    name: &'a str,
    folder: &'a Path,
}

/// A recipe that was copied into the folder `recipes`.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct Copied<'a> {
    version: Version,
    name: &'a str,
    folder: &'a Path,
    /// `commit HASH` or `sha256 HASH`.
    source: &'a str,
}

/// The available recipes.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct RecipeList<'a> {
    version: Version,
    recipes: Vec<ListedRecipe<'a>>,
}

documents! {
    const DOCUMENTS:
    "recipe-ls" => RecipeList<'_>,
    "recipe-new" => Written<'_>,
    "recipe-add" => Copied<'_>,
}

pub(crate) const COMMAND: Declaration<Args> = Declaration {
    section: Some(Section::Files(5)),
    documents: &[
        DOCUMENTS,
        &[DocumentType::of::<RecipeContent<'_>>("recipe-show"), DocumentType::of::<RecipeTestResult>("recipe-test")],
    ],
    execution: |args| {
        Execution::new(if matches!(args.command, Command::Test(_)) { Route::HereOnly } else { Route::Here })
    },
    run: Run::Command(|args, context| Box::pin(run(args, context))),
};

async fn run(args: Args, context: &CommandContext) -> Result<ExitStatus, Failure> {
    match &args.command {
        Command::Ls { file } => list(&folder(file.as_deref()), context),
        Command::Show { name, file } => show::run(name, &folder(file.as_deref()), context),
        Command::New(args) => new::run(args, context),
        Command::Add(args) => add::run(args, context).await,
        Command::Test(args) => Box::pin(test::run(args, context)).await,
    }
}

/// `source`: where a copy is from.
fn report_written(
    name: &str,
    folder: &Path,
    source: Option<&str>,
    context: &CommandContext,
) -> Result<ExitStatus, Failure> {
    if context.printer.is_text() {
        context.printer.line(&format!("Wrote {}. Next: muster recipe test {name}", folder.display()));
    } else if let Some(source) = source {
        context.printer.json(&Copied { version: VERSION, name, folder, source })?;
    } else {
        context.printer.json(&Written { version: VERSION, name, folder })?;
    }
    Ok(ExitStatus::DONE)
}

/// The folder that contains the cluster file; also accepts the folder itself.
fn folder(file: Option<&Path>) -> PathBuf {
    match file {
        None => PathBuf::from("."),
        Some(folder) if folder.is_dir() => folder.to_owned(),
        Some(file) => muster_cluster::file::read::folder(file),
    }
}

fn role_names(recipe: &Recipe) -> String {
    recipe.roles.keys().map(String::as_str).collect::<Vec<_>>().join(", ")
}

fn list(folder: &Path, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let found = recipes(&*Disk::within(None), folder);
    if !context.printer.is_text() {
        let recipes = found.iter().map(describe).collect();
        context.printer.json(&RecipeList { version: VERSION, recipes })?;
        return Ok(ExitStatus::DONE);
    }
    let rows = found.iter().map(|listed| {
        let (roles, description) = match &listed.recipe {
            Ok(recipe) => (role_names(recipe), recipe.description.trim().to_owned()),
            Err(_) => (String::new(), format!("has mistakes; `muster recipe show {}` lists them", listed.name)),
        };
        vec![listed.name.clone(), roles, origin(listed), description]
    });
    context.printer.line(&table(&context.printer, &["RECIPE", "ROLES", "FROM", "DESCRIPTION"], rows));
    Ok(ExitStatus::DONE)
}
