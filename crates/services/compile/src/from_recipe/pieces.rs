//! Turns the settings of groups and recipes into parts of a cloud-config, whose templates are not rendered yet.

use std::collections::BTreeMap;

use muster_cloudinit::FileStep;
use muster_doc::{Diagnostic, Key, Node, Spanned, Tree};
use muster_recipe::{CopySource, FileContent, RecipeFile, Role, Step, StepForm, StepKind};

use super::entries;
use crate::load::Verbatim;

/// Notes in an entry of `write_files` that its mode only comes from its being a program.
pub(crate) const PROGRAM: &str = "is_program";
/// Notes in an entry of `write_files` that a content which looks like a mistake is meant.
pub(crate) const VERBATIM: &str = "verbatim";

/// A part of the cloud-config, which a variable may switch off.
pub(crate) struct Piece {
    /// The text of a condition that its recipe decides.
    pub(crate) when: Option<String>,
    /// The template of a further condition, which is rendered for each node.
    pub(crate) condition: Option<Tree>,
    pub(crate) inner: Inner<Piece>,
    /// What it is repeated for.
    pub(crate) each: Option<Tree>,
    pub(crate) shape: Shape,
    /// Its key in `files`.
    pub(crate) path: Option<String>,
    pub(crate) tree: Tree,
    /// What its entry of `write_files` stands for. That entry has no content, and becomes a step of the kind `copies`.
    pub(crate) copy: Option<CopySource>,
    /// Whether it may contain templates of other programs.
    pub(crate) is_foreign: bool,
    /// The position in the group's list of the recipe whose variables and secrets it uses.
    pub(crate) recipe: usize,
    pub(crate) source: PieceSource,
}

/// The parts of which a part consists.
#[derive(Debug)]
pub(crate) enum Inner<P> {
    None,
    /// The items of `packages` or `users`, if some of them have `when` or `each`.
    Entries(Vec<P>),
    /// The files for each name that the template of a `source` or `template` may give.
    Choices(BTreeMap<String, Vec<P>>),
}

/// Where a part of the cloud-config comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PieceSource {
    Group,
    Recipe,
    RecipeFile { needed_by_data: Option<bool> },
}

impl Piece {
    pub(super) fn of_recipe(tree: Tree, when: Option<String>) -> Self {
        Self { when, source: PieceSource::Recipe, ..tree.into() }
    }
}

impl From<Tree> for Piece {
    fn from(tree: Tree) -> Self {
        Self {
            when: None,
            condition: None,
            inner: Inner::None,
            each: None,
            shape: Shape::CloudConfig,
            path: None,
            tree,
            copy: None,
            is_foreign: false,
            recipe: 0,
            source: PieceSource::Group,
        }
    }
}

/// What becomes of a part when it has been rendered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Shape {
    CloudConfig,
    /// The value of the key `packages`.
    Packages,
    /// The value of the key `users`.
    Users,
}

/// `roles`: the settings of `all`, and the group's own.
pub(crate) fn of_group(roles: &[Role], out: &mut Vec<Diagnostic>) -> Vec<Piece> {
    let mut steps: Vec<&Step> = roles.iter().flat_map(|role| &role.steps).collect();
    steps.sort_by_key(|step| step.kind);
    // This key comes first even if all files are absent. Another order of keys would change the hash of the document.
    let absent = steps.iter().find(|step| step.kind == StepKind::Absent).map(|step| step.name.span);
    let mut pieces =
        Vec::from_iter(absent.map(|span| Tree::map([("write_files", Tree::seq(Vec::new(), span))], span).into()));
    pieces.extend(roles.iter().flat_map(|role| &role.files).map(of_file));
    pieces.extend(steps.into_iter().map(|step| of_step(step, &step.form())));

    pieces.extend(roles.iter().filter_map(|role| role.reload.as_ref()).flat_map(|list| entries::reloads(list, out)));

    let packages: Vec<Tree> = roles.iter().filter_map(|role| role.packages.clone()).collect();
    if let Some(span) = packages.last().map(|list| list.span) {
        pieces.push(entries::packages(Tree::seq(packages, span), true, out));
    }
    // Of two values for a user, the first one counts.
    pieces.extend(roles.iter().rev().filter_map(|role| role.users.clone()).map(|tree| entries::users(tree, out)));
    pieces
        .into_iter()
        .map(|piece| Piece { source: PieceSource::Group, when: piece.when.map(|name| group_condition(&name)), ..piece })
        .collect()
}

/// Differs from every condition of a recipe.
pub(crate) fn group_condition(text: &str) -> String {
    format!("of the group: {text}")
}

/// Packages, files, reloads and the cloud-config of a part of a recipe, without its steps.
pub(super) fn of_role(role: &Role, out: &mut Vec<Diagnostic>) -> Vec<Piece> {
    let of_section = |piece, condition| Piece { when: when(condition), source: PieceSource::Recipe, ..piece };
    let mut pieces: Vec<Piece> = Vec::new();
    for (condition, section) in role.sections() {
        pieces.extend(section.packages.clone().map(|tree| of_section(entries::packages(tree, false, out), condition)));
        pieces.extend(section.users.clone().map(|tree| of_section(entries::users(tree, out), condition)));
    }
    pieces.extend(role.files.iter().map(of_file));
    for (condition, section) in role.sections() {
        let reloads = section.reload.iter().flat_map(|list| entries::reloads(list, out));
        pieces.extend(reloads.map(|piece| of_section(piece, condition)));
    }
    pieces.extend(role.cloud_init.clone().map(|tree| Piece::of_recipe(tree, None)));
    pieces
}

fn of_file(file: &RecipeFile) -> Piece {
    let piece = |tree: Tree| Piece {
        when: when(file.when.as_ref()),
        each: file.each.clone(),
        path: Some(file.path.value.clone()),
        source: PieceSource::RecipeFile { needed_by_data: file.needed_by_data },
        ..tree.into()
    };
    if let (Some(choices), FileContent::Template(name)) = (&file.choices, &file.content) {
        let choices = choices.iter().map(|(name, files)| (name.clone(), files.iter().map(of_file).collect()));
        return Piece { inner: Inner::Choices(choices.collect()), ..piece(name.clone()) };
    }

    let content = match &file.content {
        FileContent::Template(text) => Verbatim { content: text.clone(), base64: false },
        FileContent::Bytes(bytes) => Verbatim::of(bytes.value.clone(), bytes.span),
        FileContent::Copy(_) => Verbatim { content: Tree::null(file.path.span), base64: false },
    };
    let has_implied_mode = file.is_program && file.mode.is_none();
    let mode = if has_implied_mode { Some("0755") } else { file.mode.as_deref() };
    let written = write_file(&file.path, content, mode, file.owner.as_ref());
    let span = written.span;
    let written = with_key(written, PROGRAM, has_implied_mode.then(|| Tree::plain("true", span)));
    let written = with_key(written, VERBATIM, file.is_verbatim.then(|| Tree::plain("true", span)));
    let written = with_key(written, FileStep::ONCE, file.is_once.then(|| Tree::plain("true", span)));
    let defer = (file.is_deferred && written.get("defer").is_none()).then(|| Tree::plain("true", span));
    let written = with_key(with_key(written, "defer", defer), "validate", file.validate.clone());
    let copy = if let FileContent::Copy(source) = &file.content { Some(source.clone()) } else { None };
    Piece { copy, ..piece(Tree::map([("write_files", Tree::seq(vec![written], span))], span)) }
}

/// Turns a step into a cloud-config. Until the parts are merged, typed steps are among the reloads, which keeps their order.
pub(super) fn of_step(step: &Step, form: &StepForm) -> Piece {
    let span = step.name.span;
    let text = |text: &str| Tree::text(text, span);
    let one = |item: Tree| Tree::seq(vec![item], span);
    let piece = |tree| Piece {
        each: step.each.clone(),
        path: step.kind.is_of_path().then(|| step.name.value.clone()),
        ..Piece::of_recipe(tree, when(step.when.as_ref()))
    };
    let mut config = Vec::new();
    if matches!(step.kind, StepKind::Pip | StepKind::Environment) {
        config.push(("packages", one(text("python3-venv"))));
    }
    let entry = match form {
        StepForm::Typed(entry) => Some(entry.clone()),
        StepForm::CloudConfig(tree) => return piece(tree.clone()),
        StepForm::Script { path, text: script, reload } => {
            let content = Verbatim { content: text(script), base64: false };
            let file = write_file(&Spanned { value: path.clone(), span }, content, Some("0700"), None);
            config.push(("write_files", one(file)));
            reload.as_ref().map(|name| {
                let timeout = text(&format!("{}s", step.timeout.as_secs().max(1)));
                let keys =
                    [("name", text(name)), ("files", one(text(path))), ("command", text(path)), ("timeout", timeout)];
                Tree::map(keys, span)
            })
        }
    };
    config.extend(entry.map(|entry| ("muster", Tree::map([("reload", one(entry))], span))));
    piece(Tree::map(config, span))
}

pub(super) fn when(name: Option<&Spanned<String>>) -> Option<String> {
    name.map(|name| name.value.clone())
}

pub(crate) fn write_file(path: &Spanned<String>, content: Verbatim, mode: Option<&str>, owner: Option<&Tree>) -> Tree {
    let span = path.span;
    let mut entries = vec![("path", Tree::text(path.value.clone(), span)), ("content", content.content)];
    if content.base64 {
        entries.push(("encoding", Tree::text("b64", span)));
    }
    entries.extend(mode.map(|mode| ("permissions", Tree::text(mode, span))));
    if let Some(owner) = owner {
        entries.push(("owner", owner.clone()));
        // Other accounts may be created only later, by `users` or by packages.
        if !matches!(owner.as_str(), Some("root" | "root:root")) {
            entries.push(("defer", Tree::plain("true", span)));
        }
    }
    Tree::map(entries, span)
}

/// Adds a key to a mapping if there is a value.
pub(crate) fn with_key(mut mapping: Tree, key: &str, value: Option<Tree>) -> Tree {
    if let (Node::Map(entries), Some(value)) = (&mut mapping.node, value) {
        entries.push((Key { text: key.to_owned(), span: value.span }, value));
    }
    mapping
}
