//! Finds clusters that have documents or files but no record: the state was lost, or a removal was interrupted.

use std::collections::BTreeSet;
use std::sync::Arc;

use muster_app::error::Failure;
use muster_engine::Redactor;
use muster_pki::{Authority, Secrets};
use muster_provider::Tags;
use muster_types::ClusterName;

use crate::context::Context;
use crate::open::Opened;
use crate::open::providers::WantedProvider;

/// Opens such a cluster; `None` if no provider has anything of it.
pub async fn open(context: &Context, name: &ClusterName) -> Result<Option<Opened>, Failure> {
    let pki = context.pki(name);
    let mut wanted = Vec::new();
    for factory in context.factories()? {
        if context.has_used(name, factory.name())? {
            wanted.push(WantedProvider { name: factory.name().to_owned(), settings: None });
        }
    }
    if wanted.is_empty() {
        return Ok(None);
    }
    let authority = Authority::open(&pki, name)?.map(Arc::new);
    let store = context.store()?;
    let secrets = Secrets::read(&pki)?;
    let providers = context.providers(name, wanted, &secrets).await?;
    Ok(Some(Opened {
        name: name.clone(),
        certificates: context.certificates(name),
        pki: context.pki(name),
        folder: context.paths.cluster(name),
        generation: store.generation(name).await?,
        away: std::collections::BTreeSet::new(),
        reporter: Arc::clone(&context.reporter),
        store,
        providers,
        authority,
        redactor: Redactor::new(secrets.values().cloned().collect()),
    }))
}

/// Whether a cluster without a record still has machines.
pub(crate) async fn has_machines(context: &Context, name: &ClusterName) -> Result<bool, Failure> {
    let Some(opened) = open(context, name).await? else { return Ok(false) };
    Ok(opened.providers.list(&Tags::new()).await.is_ok_and(|machines| !machines.is_empty()))
}

/// Lists clusters that have documents or a folder but no record.
pub async fn names(context: &Context) -> Result<Vec<ClusterName>, Failure> {
    let known = context.store()?.clusters().await?;
    let documents = context.documents().at(muster_store::CLUSTERS).names()?;
    let mut names: BTreeSet<ClusterName> =
        documents.iter().filter_map(|name| name.split_once('/')?.0.parse().ok()).collect();
    match fs_err::read_dir(context.paths.state.join("clusters")) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
        folders => {
            for entry in folders? {
                names.extend(entry?.file_name().to_string_lossy().parse::<ClusterName>());
            }
        }
    }
    Ok(names.into_iter().filter(|name| !known.iter().any(|record| record.name == *name)).collect())
}
