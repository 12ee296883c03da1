//! Finds the builders of images, the images that a request means, and builds and removes them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;

use futures_util::future::join_all;
use muster_app::code::ErrorCode;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_app::units::bytes;
use muster_cluster::context::Context;
use muster_cluster::file::read::ReadOptions;
use muster_doc::{SourceMap, Tree};
use muster_provider::{
    BuildProgress, BuiltImage, Factory, ImageBuilder, ImageContent, ImageId, ImageRequest, ProviderError,
};
use serde_json::json;

/// What to build: a base image with packages, or all images that a file needs.
pub struct BuildRequest {
    pub image: Option<String>,
    pub with: Vec<String>,
    pub file: Option<PathBuf>,
    pub mirror: Option<String>,
    pub refresh: bool,
    pub provider: Option<String>,
}

/// The default if neither a name nor a file is given.
const DEFAULT_IMAGE: &str = "debian-12";

/// The images of one provider to build, and their builder.
pub struct Wanted {
    image_builder: Arc<dyn ImageBuilder>,
    requests: Vec<ImageRequest>,
}

pub type Outcome = Result<Option<BuiltImage>, ProviderError>;

/// By provider.
pub fn wanted(build: &BuildRequest, context: &Context) -> Result<Vec<Wanted>, Failure> {
    let mirror = build.mirror.as_deref();
    let Some(file) = &build.file else {
        let provider = build.provider.as_deref().unwrap_or(muster_spec::DEFAULT_PROVIDER);
        permitted(provider, context)?;
        let request = ImageRequest {
            image: Some(build.image.as_deref().unwrap_or(DEFAULT_IMAGE).to_owned()),
            content: ImageContent::of_packages(build.with.iter().map(|name| name.trim().to_owned()).collect()),
            settings: with_mirror(&*context.factory(provider)?, None, mirror)?,
            refresh: build.refresh,
        };
        return Ok(vec![Wanted { image_builder: image_builder(provider, context)?, requests: vec![request] }]);
    };
    let reading = ReadOptions { provider: build.provider.clone(), ..ReadOptions::default() };
    let compiled = context.compile(Some(file.as_path()), &reading)?;
    let nodes = compiled.desired(&BTreeMap::new(), &BTreeMap::new());
    if nodes.is_empty() {
        return Err(Failure::usage("the file defines no nodes", "give a group a `count`"));
    }
    let mut distinct: BTreeMap<String, BTreeSet<_>> = BTreeMap::new();
    for node in nodes {
        permitted(&node.provider, context)?;
        let content = node.image_content(&*image_builder(&node.provider, context)?);
        distinct.entry(node.provider).or_default().insert((node.image, content));
    }
    let of_provider = |(provider, images): (String, BTreeSet<_>)| -> Result<Wanted, Failure> {
        let settings = with_mirror(&*context.factory(&provider)?, compiled.spec.blocks.get(&provider), mirror)?;
        let request =
            |(image, content)| ImageRequest { image, content, settings: settings.clone(), refresh: build.refresh };
        Ok(Wanted {
            image_builder: image_builder(&provider, context)?,
            requests: images.into_iter().map(request).collect(),
        })
    };
    distinct.into_iter().map(of_provider).collect()
}

/// The provider's settings in the file, or the mirror given on the command line.
fn with_mirror(factory: &dyn Factory, block: Option<&Tree>, mirror: Option<&str>) -> Result<Option<Tree>, Failure> {
    let Some(url) = mirror else { return Ok(block.cloned()) };
    let mut sources = SourceMap::default();
    // JSON is valid YAML, and quotes any characters in the address.
    let text = json!({ "mirror": url }).to_string();
    let (tree, _) = muster_doc::parse(&mut sources, "--mirror", &text);
    let diagnostics = factory.check(tree.as_ref());
    if diagnostics.is_empty() { Ok(tree) } else { Err(Failure::Rejected { sources, diagnostics }) }
}

/// Builds all images in parallel; the builder limits their number.
pub async fn build_all(wanted: &[Wanted], on_progress: &(dyn Fn(&str, &BuildProgress) + Sync)) -> Vec<Outcome> {
    let one = |image_builder: &Arc<dyn ImageBuilder>, request: &ImageRequest| {
        let (request, image_builder) = (request.clone(), Arc::clone(image_builder));
        async move {
            let title = title(request.image.as_deref().unwrap_or("image"), &request.content.names());
            image_builder.build_image(&request, &|now| on_progress(&title, &now)).await
        }
    };
    let all =
        wanted.iter().flat_map(|wanted| wanted.requests.iter().map(move |request| one(&wanted.image_builder, request)));
    join_all(all).await
}

/// Removes nothing unless each of `ids` means exactly one image.
pub async fn remove(ids: &[String], provider: &str, context: &Context) -> Result<Vec<ImageId>, Failure> {
    permitted(provider, context)?;
    let image_builder = image_builder(provider, context)?;
    let images = image_builder.list().await?;
    let wanted = ids.iter().map(|id| find(&images, id)).collect::<Result<Vec<ImageId>, Failure>>()?;
    for id in &wanted {
        image_builder.remove(id).await?;
        context.reporter.detail(&format!("{id} removed"));
    }
    Ok(wanted)
}

/// Removes the unused images. Returns `None` if the user declines.
pub async fn prune(provider: &str, context: &Context) -> Result<Option<Vec<BuiltImage>>, Failure> {
    permitted(provider, context)?;
    let image_builder = image_builder(provider, context)?;
    if !context.yes {
        for image in image_builder.unused().await? {
            context.reporter.notice(&format!("unused: {} ({}, {})", image.id, image.image, bytes(image.bytes)));
        }
    }
    if !context.confirm("Remove all unused images?")? {
        return Ok(None);
    }
    Ok(Some(image_builder.prune().await?))
}

pub fn title(image: &str, names: &[String]) -> String {
    if names.is_empty() { image.to_owned() } else { format!("{image} with {}", names.join(", ")) }
}

pub fn image_builder(provider: &str, context: &Context) -> Result<Arc<dyn ImageBuilder>, Failure> {
    let factory = context.factory(provider)?;
    factory
        .image_builder(context.paths.images(), context.documents().at("image-builds").at(factory.name()))?
        .ok_or_else(|| {
            Failure::usage(
                format!("the provider `{provider}` does not build images"),
                "build its images with the tools of the provider",
            )
        })
}

/// Building and removing images needs the same permissions as creating machines.
pub fn permitted(provider: &str, context: &Context) -> Result<(), Failure> {
    context.factory(provider)?.permitted().map_err(|error| {
        let hint = error.hint.clone();
        Failure::of(error, hint, ExitStatus::NO_PERMISSION).because(ErrorCode::NoPermission)
    })
}

/// Finds an image by the beginning of its id, or by its name if no packages are added.
fn find(images: &[BuiltImage], start: &str) -> Result<ImageId, Failure> {
    let is_meant =
        |image: &&BuiltImage| image.id.0.starts_with(start) || image.image == start && image.packages.is_empty();
    let found: Vec<&BuiltImage> = images.iter().filter(is_meant).collect();
    match found.as_slice() {
        [one] if !start.is_empty() => Ok(one.id.clone()),
        [] => Err(Failure::usage(format!("there is no image `{start}`"), "`muster image ls` lists the images")),
        several => Err(Failure::usage(
            format!("`{start}` matches {} images", several.len()),
            "give more digits of the id, as shown by `muster image ls`",
        )),
    }
}

#[cfg(test)]
mod tests {
    use muster_types::Timestamp;

    use super::*;

    fn image(id: &str) -> BuiltImage {
        BuiltImage {
            id: ImageId(id.to_owned()),
            image: "debian-12".to_owned(),
            packages: std::collections::BTreeSet::new(),
            bytes: 3 << 20,
            built_at: Timestamp::now(),
            used_by: Vec::new(),
            base_of: Vec::new(),
        }
    }

    #[test]
    fn the_first_digits_select_an_image_if_they_are_unique() {
        let images = [image("aa11"), image("aa22"), image("bb33")];
        assert_eq!(find(&images, "b").unwrap(), ImageId("bb33".to_owned()));
        assert_eq!(find(&images, "aa2").unwrap(), ImageId("aa22".to_owned()));
        for wrong in ["aa", "c", ""] {
            assert!(find(&images, wrong).is_err(), "{wrong}");
        }
    }
}
