//! Adds a repository to apt, and installs its packages. If the host has the repository already, its entry is used.

pub(in crate::apply) mod sources;

use async_trait::async_trait;
use muster_api::Notice;
use muster_cloudinit::{Repository, SigningKey};
use serde::{Deserialize, Serialize};

use super::{download, packages, take_over};
use crate::apply::journal::StepDetails;
use crate::apply::steps::files::{Access, resolve};
#[cfg(test)]
use crate::apply::steps::kinds::Sample;
use crate::apply::steps::kinds::{Applies, Forecast, Observation, line_differences, unless};
use crate::apply::steps::undo::{Ledger, digest};
use crate::apply::steps::{Applied, Context, Machine, StepError, files};

/// Later versions must be able to read it.
#[derive(Default, Serialize, Deserialize)]
struct Record {
    /// The hash of the step whose packages were last installed.
    step: Option<String>,
    /// The digest of the key that it has written.
    key: String,
}

#[async_trait]
impl Applies for Repository {
    fn observe(&self, machine: &Machine, done: Option<&StepDetails>) -> Observation {
        let mut differences = file_differences(machine, self)?;
        differences.extend(self.named_packages().observe(machine, done)?);
        Ok(differences)
    }

    fn forecast(&self, machine: &Machine) -> Forecast {
        let mut forecast = self.named_packages().forecast(machine);
        match sources::of_host(machine, self) {
            Ok(found) => forecast
                .notices
                .extend(found.map(|path| Notice::new(format!("repository:{}", self.name), used_instead(&path)))),
            Err(error) => forecast.obstacles.push(error),
        }
        forecast
    }

    async fn apply(&self, context: &mut Context<'_>) -> Result<Applied, StepError> {
        let machine = context.machine;
        take_over(context)?;
        let mut record = read_record(machine, self)?;
        let is_new = record.step.as_deref() != Some(context.step.hash.as_str());
        let writes = is_new || !file_differences(machine, self)?.is_empty();
        if writes {
            write_source(self, context).await?;
        }

        let mut applied = Applied::default();
        if is_new {
            // Packages that the host has from its distribution get the repository's versions.
            let names: Vec<String> = self.packages.split_whitespace().map(str::to_owned).collect();
            packages::conflicts::refuse_unplanned(&packages::conflicts::key(&self.named_packages()), &names, context)
                .await?;
            packages::apt::install(&names, context).await?;
        } else {
            applied = self.named_packages().apply(context).await?;
        }
        record.step = Some(context.step.hash.to_string());
        record.key = files::digest_of(machine, &self.key_path());
        Ledger::on(machine).put_record(&record_key(self), &record)?;
        applied.changed |= writes;
        Ok(applied)
    }

    #[cfg(test)]
    fn sample() -> Sample {
        Sample {
            documents: [
                "steps: [{kind: repositories, name: v, source: 'http://vendor one', key: key-one, packages: app}]",
                "steps: [{kind: repositories, name: v, source: 'http://vendor two', key: key-two, packages: app}]",
            ],
            setup: "stand_in apt-get; mkdir -p var/lib/dpkg etc/apt/sources.list.d",
            existing: "echo deb http://theirs main > etc/apt/sources.list.d/v.list",
            by_hand: "rm etc/apt/keyrings/v.asc var/lib/dpkg/status",
            probe: "cat etc/apt/keyrings/*; cut -d ' ' -f 4 etc/apt/*/v.list; test -d etc/apt/keyrings && head -n 1 var/*/*/status",
            shows: ["key-one one Package: app", "key-two two Package: app"],
            kept: &["package:app"],
        }
    }
}

fn file_differences(machine: &Machine, repository: &Repository) -> Observation {
    let list = repository.list_file();
    let found = files::read(&resolve(machine, &list.path)?)?.unwrap_or_default();
    if let Some(path) = sources::of_host(machine, repository)? {
        return Ok(unless(found != list.content, &list.path, used_instead(&path)));
    }
    let line = String::from_utf8_lossy(&list.content).trim_end().to_owned();
    let mut differences = line_differences(&list.path, "the line", &found, &[line]);

    let wanted = match &repository.key {
        SigningKey::Text(text) => digest(key_file(text).as_bytes()),
        SigningKey::Url(_) => read_record(machine, repository)?.key,
    };
    let path = repository.key_path();
    differences.extend(unless(
        !wanted.is_empty() && files::digest_of(machine, &path) == wanted,
        &path,
        "gets the signing key",
    ));
    Ok(differences)
}

/// A source that apt cannot use is taken back at once, since it would also stop the host's own updates.
async fn write_source(repository: &Repository, context: &mut Context<'_>) -> Result<(), StepError> {
    let machine = context.machine;
    let list = repository.list_file();
    let key_path = resolve(machine, &repository.key_path())?;
    let list_path = resolve(machine, &list.path)?;
    if let Some(path) = sources::of_host(machine, repository)? {
        machine.warn(used_instead(&path));
        Ledger::on(machine).take_back(&list_path)?;
        return update(repository, context).await;
    }

    let key = match &repository.key {
        SigningKey::Text(text) => key_file(text).into_bytes(),
        SigningKey::Url(url) => download(context, url, &["--proto-redir", "=https"]).await?,
    };
    let before = [(&list_path, files::read(&list_path)?), (&key_path, files::read(&key_path)?)];
    files::put(machine, &key_path, &key, Access { mode: Some(0o644), ..Access::public() })?;
    files::put(machine, &list_path, &list.content, Access::public())?;

    let updated = update(repository, context).await;
    for (path, content) in before.into_iter().filter(|_| updated.is_err()) {
        match content {
            Some(content) => drop(files::put(machine, path, &content, Access::public())?),
            None => Ledger::on(machine).take_back(path)?,
        }
    }
    updated
}

async fn update(repository: &Repository, context: &mut Context<'_>) -> Result<(), StepError> {
    let what = format!("the packages of {}", repository.name);
    packages::apt::run(context, &what, &["update", "--option=APT::Update::Error-Mode=any"]).await
}

/// `step`: the hash of the step, if the script has added this very repository.
pub(super) fn adopt(machine: &Machine, repository: &Repository, step: Option<String>) -> Result<(), StepError> {
    let ledger = Ledger::on(machine);
    if ledger.record::<Record>(&record_key(repository))?.is_some() {
        return Ok(());
    }
    let list = repository.list_file();
    ledger.record_own_file(&resolve(machine, &list.path)?, &list.content)?;
    let path = resolve(machine, &repository.key_path())?;
    let key = files::read(&path)?.unwrap_or_default();
    ledger.record_own_file(&path, &key)?;
    ledger.put_record(&record_key(repository), &Record { step, key: digest(&key) })
}

fn used_instead(path: &str) -> String {
    format!("the host has this repository with another key in {path}, and that entry is used")
}

fn key_file(text: &str) -> String {
    format!("{}\n", text.trim_end_matches('\n'))
}

fn read_record(machine: &Machine, repository: &Repository) -> Result<Record, StepError> {
    Ok(Ledger::on(machine).record(&record_key(repository))?.unwrap_or_default())
}

pub(crate) fn record_key(repository: &Repository) -> String {
    format!("repository {}", repository.name)
}
