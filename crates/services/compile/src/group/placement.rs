//! Chooses the provider and the variant for a group.

use std::collections::BTreeMap;

use muster_doc::{Diagnostic, Spanned, Tree, codes, suggest};
use muster_spec::{CloudInit, ClusterSpec, DEFAULT_PROVIDER, GroupSpec, Population, SizeSpec, Variant};

/// The provider for existing machines.
const HOSTS_PROVIDER: &str = "ssh";

/// Where and how the nodes of a group are created. Values of the variant override those of the group.
#[derive(Debug, Clone)]
pub(crate) struct Placement {
    pub(crate) provider: String,
    pub(crate) image: Option<String>,
    pub(crate) size: SizeSpec,
    pub(crate) settings: Option<Tree>,
    /// See `Factory::access_keys`.
    pub(crate) access_keys: &'static [&'static str],
    /// See `Factory::updatable_keys`.
    pub(crate) updatable_keys: &'static [&'static str],
    pub(crate) tags: BTreeMap<String, String>,
    pub(crate) cloud_init: Vec<CloudInit>,
    pub(crate) health: Vec<Tree>,
}

/// Chooses the placement of a group. Returns one even after an error, so that the rest of the group can be checked.
pub(crate) fn choose(
    spec: &ClusterSpec,
    group: &GroupSpec,
    wanted: Option<&str>,
    known: &[&str],
    out: &mut Vec<Diagnostic>,
) -> Placement {
    let variant = variant(group, wanted, known).unwrap_or_else(|found| {
        out.extend(found);
        None
    });
    let provider = wanted.map(str::to_owned).or_else(|| own_provider(variant)).unwrap_or_else(|| {
        listed(spec, group, known).unwrap_or_else(|found| {
            out.push(found);
            String::new()
        })
    });
    choice(group, variant, provider)
}

/// The placement for one given variant.
pub(crate) fn of_variant(group: &GroupSpec, variant: &Variant, provider: &str) -> Placement {
    choice(group, Some(variant), provider.to_owned())
}

fn choice(group: &GroupSpec, variant: Option<&Variant>, provider: String) -> Placement {
    let block = group.blocks.get(&provider);
    let own = variant.and_then(|variant| variant.blocks.get(&provider));
    let settings = match (block, own) {
        (Some(block), Some(own)) => Some(block.merged(own)),
        (block, own) => own.or(block).cloned(),
    };
    let mut tags = group.tags.clone();
    tags.extend(variant.into_iter().flat_map(|variant| variant.tags.clone()));
    let size = variant.map_or_else(SizeSpec::default, |variant| variant.size.clone());
    let cloud_init = [group.cloud_init.clone(), variant.and_then(|variant| variant.cloud_init.clone())];
    let health = [group.health.clone(), variant.and_then(|variant| variant.health.clone())];
    Placement {
        settings: settings.filter(|block| !block.is_null()),
        image: variant.and_then(|variant| variant.image.clone()).or_else(|| group.image.clone()),
        size: if size.is_empty() { group.size.clone() } else { size },
        access_keys: &[],
        updatable_keys: &[],
        tags,
        cloud_init: cloud_init.into_iter().flatten().collect(),
        health: health.into_iter().flatten().collect(),
        provider,
    }
}

fn own_provider(variant: Option<&Variant>) -> Option<String> {
    variant?.provider.as_ref().map(|provider| provider.value.clone())
}

/// The first variant that passes the filter and whose provider is available. `None` for a group without variants.
fn variant<'g>(
    group: &'g GroupSpec,
    wanted: Option<&str>,
    known: &[&str],
) -> Result<Option<&'g Variant>, Option<Diagnostic>> {
    if group.variants.is_empty() {
        return Ok(None);
    }
    let fits = |variant: &&Variant| match (&variant.provider, wanted) {
        (Some(provider), Some(wanted)) => provider.value == wanted,
        (Some(provider), None) => known.contains(&provider.value.as_str()),
        (None, _) => true,
    };
    if let Some(variant) = group.candidates().find(fits) {
        return Ok(Some(variant));
    }
    if group.candidates().next().is_none() {
        // That no variant passes the filter was already reported when the group was read.
        return Err(None);
    }
    let with = wanted.map_or_else(String::new, |wanted| format!(" with the provider `{wanted}`"));
    let message = format!("no variant of `{}` can be used{with}", group.name);
    let hint = format!("add a variant for one of the available providers: {}", known.join(", "));
    Err(Some(Diagnostic::error(codes::VARIANT_NONE, message, hint).at(group.span, "this group")))
}

/// The first available provider in the list of the group, or else of the cluster.
fn listed(spec: &ClusterSpec, group: &GroupSpec, known: &[&str]) -> Result<String, Diagnostic> {
    let list: &[Spanned<String>] = if group.providers.is_empty() { &spec.providers } else { &group.providers };
    if let Some(found) = list.iter().find(|provider| known.contains(&provider.value.as_str())) {
        return Ok(found.value.clone());
    }
    let default = match group.population {
        Population::Hosts(_) => HOSTS_PROVIDER,
        Population::Count(_) => DEFAULT_PROVIDER,
    };
    match list.first() {
        None if known.contains(&default) => Ok(default.to_owned()),
        None => {
            let message = format!("`{}` needs the provider `{default}`, which is not available", group.name);
            let hint = match group.population {
                Population::Hosts(_) => "use `count` instead of `hosts` to create machines".to_owned(),
                Population::Count(_) => format!("use one of the available providers: {}", known.join(", ")),
            };
            Err(Diagnostic::error(codes::PROVIDER_UNKNOWN, message, hint).at(group.span, "this group"))
        }
        Some(first) => {
            let message = format!("there is no provider `{}`", first.value);
            let hint = suggest::hint(&first.value, known, "provider");
            Err(Diagnostic::error(codes::PROVIDER_UNKNOWN, message, hint).at(first.span, "no such provider"))
        }
    }
}
