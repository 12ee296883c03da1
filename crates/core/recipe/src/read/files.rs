//! Reads `files`: whole files and trees of them, and the steps for all else that a path can have.

use std::collections::BTreeMap;

use muster_doc::read::{Field, Findings, MapReader, is_template};
use muster_doc::{Diagnostic, Key, Spanned, Tree, codes};

use super::node_settings::{Author, Copying, Neighbours};
use super::source_pattern::SourcePattern;
use super::steps;
use crate::copy_source::is_program;
use crate::{CopySource, FileContent, RecipeFile, Role, Step, StepKind, read_condition};

/// The keys that say what is at a path.
const FORMS: [&str; 10] = ["content", "template", "source", "absent", "folder", "link", "lines", "url", "git", "pip"];

pub(super) struct Reader<'a> {
    pub(super) author: Author,
    pub(super) role: &'a mut Role,
    pub(super) neighbours: &'a mut dyn Neighbours,
    pub(super) out: &'a mut Findings,
}

impl Reader<'_> {
    pub(super) fn read(&mut self, map: &mut MapReader<'_>) {
        let Some(field) = map.field("files").filter(|field| !field.tree.is_null()) else { return };
        let Some(entries) = field.tree.as_map() else {
            return field.wrong("a mapping", "write paths and contents, as in `/etc/motd: welcome`", self.out);
        };
        for (key, tree) in entries {
            let short = tree.as_str().map(|_| Tree::map([("content", tree.clone())], tree.span));
            self.entry(key, short.as_ref().unwrap_or(tree));
        }
    }

    fn entry(&mut self, key: &Key, tree: &Tree) -> Option<()> {
        let what = format!("the file `{}`", key.text);
        let mut map = MapReader::new(tree, &what, self.out)?;
        let mut forms = FORMS.to_vec();
        forms.retain(|form| match *form {
            "absent" | "folder" => map.optional(form, self.out) == Some(true),
            _ => map.get(form).is_some(),
        });
        // A recipe may have both, and then means the template.
        if self.author == Author::Recipe && forms == ["template", "source"] {
            forms.pop();
        }
        let has_attributes = map.entries().iter().any(|(key, _)| key.text == "mode" || key.text == "owner");
        let has_flag = tree.get("absent").or(tree.get("folder")).is_some();
        let path = Spanned { value: key.text.clone(), span: key.span };

        match forms[..] {
            [form @ ("content" | "template" | "source")] => self.whole_files(path.clone(), form, &mut map),
            ["absent"] => self.absent(&path, &mut map),
            ["folder"] => self.step(StepKind::Folder, &path, &mut map, &["mode", "owner"]),
            ["link"] => self.step(StepKind::Link, &path, &mut map, &["link"]),
            ["lines"] => self.step(StepKind::Lines, &path, &mut map, &["lines", "validate", "create"]),
            ["url"] => self.step(StepKind::Download, &path, &mut map, &["url", "sha256", "unpack", "mode", "owner"]),
            ["git"] => self.step(StepKind::Checkout, &path, &mut map, &["git", "commit", "owner"]),
            ["pip"] => self.step(StepKind::Environment, &path, &mut map, &["owner"]),
            [] if has_attributes && !has_flag => self.step(StepKind::Attributes, &path, &mut map, &["mode", "owner"]),
            [_, "absent"] => {
                return self.refuse(&path, "has a content, and is declared absent", "remove one of the two");
            }
            _ => {
                let hint = "`content` is the text, `source` a file that is copied, `template` a file that is rendered";
                self.refuse(&path, &format!("takes exactly one of `{}`", FORMS.join("`, `")), hint);
                // The other keys depend on the form, but a form may be misspelt.
                if !forms.is_empty() {
                    return None;
                }
                None
            }
        };

        // The path itself gets these, and not only what is put into it.
        let is_unpacked = tree.get("unpack").is_some_and(|value| !value.is_null() && value.as_str() != Some("false"));
        let kind = match forms[..] {
            ["lines"] => Some(StepKind::Attributes),
            ["git"] => Some(StepKind::Folder),
            ["url"] if is_unpacked => Some(StepKind::Folder),
            _ => None,
        };
        // A download sets the owner only of a folder that the host did not have.
        let keys: &[&str] = if kind == Some(StepKind::Folder) { &["mode"] } else { &["mode", "owner"] };
        if let Some(kind) = kind.filter(|_| keys.iter().any(|key| tree.get(key).is_some())) {
            self.step(kind, &path, &mut map, keys);
        }
        map.finish(self.out);
        Some(())
    }

    fn refuse(&mut self, path: &Spanned<String>, what: &str, hint: &str) -> Option<()> {
        let code = if self.author == Author::Group { codes::READ_MISSING } else { codes::RECIPE_BAD };
        self.out.push(Diagnostic::error(code, format!("`{}` {what}", path.value), hint).at(path.span, "this file"));
        None
    }

    fn check_path(&mut self, path: &Spanned<String>) -> Option<()> {
        let text = &path.value;
        if self.author == Author::Recipe || (text.starts_with('/') || is_template(text)) && !text.ends_with('/') {
            return Some(());
        }
        let message = format!("`{text}` is not the path of a file on a node");
        let hint = "write the absolute path of a file, as in `/etc/motd`";
        self.out.push(Diagnostic::error(codes::FILE_PATH, message, hint).at(path.span, "not an absolute path"));
        None
    }

    fn step(
        &mut self,
        kind: StepKind,
        path: &Spanned<String>,
        map: &mut MapReader<'_>,
        keys: &[&'static str],
    ) -> Option<()> {
        let name = Spanned { value: path.value.trim_end_matches('/').to_owned(), span: path.span };
        let mut step: Step = steps::with_keys(steps::named(kind, name, self.out)?, map, keys);
        steps::read_common(&mut step, map, self.out);
        if kind == StepKind::Environment {
            let requirements = steps::lines(map.field("pip"), self.out);
            step = steps::with_texts(step, [("requirements", requirements), ("watches", "true".to_owned())]);
        }
        self.check_path(&step.name)?;
        self.role.steps.push(step);
        Some(())
    }

    fn absent(&mut self, path: &Spanned<String>, map: &mut MapReader<'_>) -> Option<()> {
        if map.get("validate").is_some() {
            let hint = "give the validator to a file that is written; it also sees what is deleted";
            self.refuse(path, "has a validator, and is declared absent", hint);
        }
        // A profile may have left these.
        self.step(StepKind::Absent, path, map, &["mode", "owner"])?;
        self.check_path(path)
    }

    fn whole_files(&mut self, path: Spanned<String>, form: &'static str, map: &mut MapReader<'_>) -> Option<()> {
        let file = self.without_content(path, map);
        let follows_links = map.optional("follow_links", self.out);
        if form == "content" {
            let text = map.field(form)?.single(
                "a text",
                "write the text after `content:`, or below it after `|`",
                self.out,
            )?;
            return self.add(RecipeFile { content: FileContent::Template(text.clone()), ..file });
        }

        let name: Spanned<String> = map.optional(form, self.out)?;
        if is_template(&name.value) {
            self.add_choice(form, &name, file, follows_links)
        } else {
            self.add_source(form, &name, file, follows_links)
        }
    }

    /// Reads all that the name may stand for, since only the rendering for a node says which is meant.
    fn add_choice(
        &mut self,
        form: &str,
        name: &Spanned<String>,
        file: RecipeFile,
        follows_links: Option<bool>,
    ) -> Option<()> {
        let refuse = |message: String, hint: &str, out: &mut Findings| {
            out.push(Diagnostic::error(codes::FILE_MISSING, message, hint).at(name.span, "this name"));
            None
        };
        let Some(pattern) = SourcePattern::of(&name.value) else {
            let message = format!("a `{form}` with expressions must begin with a folder, and can have no blocks");
            return refuse(message, "write it as in `keys/{{ item }}.pub`", self.out);
        };
        let Some(below) = self.neighbours.below(&Spanned { value: pattern.folder.clone(), span: name.span }, self.out)
        else {
            return refuse(
                format!("there is no folder `{}`", pattern.folder),
                "create it, or correct the name",
                self.out,
            );
        };

        let mut choices = BTreeMap::new();
        for value in pattern.candidates(&below) {
            let first = self.role.files.len();
            let chosen = RecipeFile { when: None, each: None, ..file.clone() };
            self.add_source(form, &Spanned { value: value.clone(), span: name.span }, chosen, follows_links)?;
            choices.insert(value, self.role.files.split_off(first));
        }
        let content = FileContent::Template(Tree::text(name.value.as_str(), name.span));
        self.role.files.push(RecipeFile { content, choices: Some(choices), ..file });
        Some(())
    }

    fn add_source(
        &mut self,
        form: &str,
        name: &Spanned<String>,
        file: RecipeFile,
        follows_links: Option<bool>,
    ) -> Option<()> {
        match self.copying(form, name, &file, follows_links) {
            Copying::ByHash(tree @ CopySource::Tree { .. }) => return self.add_tree(tree, file),
            Copying::ByHash(source) => return self.add(RecipeFile { content: FileContent::Copy(source), ..file }),
            Copying::Refused => return None,
            Copying::InDocument => {}
        }
        let Some(below) = self.neighbours.below(name, self.out) else {
            let content = self.content(form, name)?;
            return self.add(RecipeFile { content, ..file });
        };
        for relative in below {
            let join = |folder: &Spanned<String>, rest: &str| Spanned {
                value: format!("{}/{rest}", folder.value.trim_end_matches('/')),
                span: folder.span,
            };
            let name = join(name, &relative);
            let content = match self.copying(form, &name, &file, None) {
                Copying::ByHash(source) => FileContent::Copy(source),
                Copying::InDocument => self.content(form, &name)?,
                Copying::Refused => return None,
            };
            let relative = relative.strip_suffix(".j2").filter(|_| form == "template").unwrap_or(&relative);
            // A name is no template.
            let literal = if is_template(relative) { relative.replace('{', "{{ '{' }}") } else { relative.to_owned() };
            let is_program = content.is_program();
            self.add(RecipeFile {
                path: join(&file.path, &literal),
                content,
                is_program,
                is_deferred: true,
                ..file.clone()
            })?;
        }
        Some(())
    }

    /// Validators, `once` and the warnings about commands need a step for each file.
    fn copying(
        &mut self,
        form: &str,
        name: &Spanned<String>,
        file: &RecipeFile,
        follows_links: Option<bool>,
    ) -> Copying {
        if form == "source" && file.validate.is_none() && !file.is_once && !file.changed_by_commands {
            self.neighbours.copying(name, follows_links, self.out)
        } else {
            Copying::InDocument
        }
    }

    fn add_tree(&mut self, tree: CopySource, mut file: RecipeFile) -> Option<()> {
        let folder = file.path.value.trim_end_matches('/').to_owned();
        if folder.is_empty() {
            "/".clone_into(&mut file.path.value);
        } else {
            file.path.value = folder;
            self.check_path(&file.path)?;
        }
        self.role.files.push(RecipeFile { content: FileContent::Copy(tree), is_deferred: true, ..file });
        Some(())
    }

    fn without_content(&mut self, path: Spanned<String>, map: &mut MapReader<'_>) -> RecipeFile {
        let out = &mut *self.out;
        let is_of_recipe = self.author == Author::Recipe;
        let mut single = |key, expected, hint| {
            let field = map.field(key)?;
            if is_of_recipe { Some(field.tree.clone()) } else { field.single(expected, hint, out).cloned() }
        };
        RecipeFile {
            content: FileContent::Template(Tree::null(path.span)),
            choices: None,
            path,
            owner: single("owner", "a user", "write a user, or a user and a group, as in `www-data:www-data`"),
            validate: single("validate", "a command", "write a shell command, as in `nginx -t`"),
            mode: if is_of_recipe {
                map.optional("mode", out)
            } else {
                map.field("mode").and_then(|field| mode(&field, out))
            },
            is_program: false,
            is_verbatim: map.optional("verbatim", out).unwrap_or(false),
            is_once: map.optional("once", out).unwrap_or(false),
            changed_by_commands: map.optional("changed_by_commands", out).unwrap_or(false),
            needed_by_data: if is_of_recipe { map.optional("needed_by_data", out) } else { None },
            when: map.get("when").and_then(|when| read_condition(when, out)),
            each: map.optional("each", out),
            is_deferred: map.get("each").is_some(),
        }
    }

    fn content(&mut self, form: &str, name: &Spanned<String>) -> Option<FileContent> {
        Some(if form == "template" {
            FileContent::Template(self.neighbours.template(name, self.out)?)
        } else {
            FileContent::Bytes(self.neighbours.bytes(name, self.out)?)
        })
    }

    fn add(&mut self, file: RecipeFile) -> Option<()> {
        self.check_path(&file.path)?;
        self.role.files.push(file);
        Some(())
    }
}

impl FileContent {
    fn is_program(&self) -> bool {
        match self {
            Self::Template(text) => is_program(text.as_str().unwrap_or_default().as_bytes()),
            Self::Bytes(bytes) => is_program(&bytes.value),
            Self::Copy(source) => matches!(source, CopySource::File { is_program: true, .. }),
        }
    }
}

/// Three or four octal digits, with or without quotes. A template is checked when a node's file is rendered.
fn mode(field: &Field<'_>, out: &mut Findings) -> Option<String> {
    const HINT: &str = "write three or four octal digits, as in \"0644\"";
    if out.pending(field.tree) {
        return field.tree.as_str().map(str::to_owned);
    }
    let scalar = field.scalar("a mode", HINT, out)?;
    let digits = scalar.text.strip_prefix("0o").unwrap_or(&scalar.text);
    if (3..=4).contains(&digits.len()) && digits.chars().all(|c| c.is_digit(8)) {
        return Some(format!("{digits:0>4}"));
    }
    let message = format!("`{}` is not the mode of a file", scalar.text);
    out.push(Diagnostic::error(codes::FILE_MODE, message, HINT).at(field.tree.span, "not a mode"));
    None
}
