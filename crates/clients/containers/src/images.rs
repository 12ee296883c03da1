//! Pulls, imports and builds images that are missing.

use std::time::Duration;

use http_body_util::BodyExt as _;
use hyper::StatusCode;
use muster_stdx::percent_encode;
use muster_types::Redacted;
use serde_json::Value;

use crate::client::{Call, Engine};
use crate::credentials;
use crate::error::ContainerError;

/// A registry that sends nothing for this long is considered unreachable.
const REGISTRY_IDLE_TIMEOUT: Duration = Duration::from_mins(5);
const LINE_BYTES_MAX: usize = 1 << 20;

/// Splits an image's name from its tag or digest.
fn parts(image: &str) -> (&str, &str) {
    if let Some((name, digest)) = image.split_once('@') {
        return (name, digest);
    }
    let after_host = image.rfind('/').map_or(0, |slash| slash + 1);
    match image[after_host..].rfind(':') {
        Some(colon) => (&image[..after_host + colon], &image[after_host + colon + 1..]),
        None => (image, "latest"),
    }
}

impl Engine {
    pub async fn has_image(&self, image: &str) -> Result<bool, ContainerError> {
        let look = Call::get("look for an image", format!("/images/{}/json", percent_encode(image)));
        match self.ask::<Value>(look).await {
            Err(error) if error.is_missing() => Ok(false),
            result => result.map(|_| true),
        }
    }

    /// Builds an image from a tar archive with a Dockerfile. The containers of its steps are removed even if it fails.
    pub async fn build(&self, image: &str, archive: Vec<u8>) -> Result<(), ContainerError> {
        let path = format!("/build?t={}&rm=true&forcerm=true", percent_encode(image));
        self.follow(Call::post("build an image", path).tar(archive.into())).await
    }

    /// Pulls an image if it is missing.
    pub async fn have(&self, image: &str) -> Result<(), ContainerError> {
        if self.has_image(image).await? {
            return Ok(());
        }
        let (credentials, note) = match credentials::find(&self.settings, image).await {
            Ok(found) => (found, String::new()),
            // Public images need no credentials.
            Err(error) => (None, format!(" without credentials: {}", muster_stdx::chain(&error))),
        };
        let failed = |source| ContainerError::Pull { image: image.to_owned(), note, source: Box::new(source) };
        self.pull(image, credentials).await.map_err(failed)
    }

    async fn pull(&self, image: &str, credentials: Option<Redacted<String>>) -> Result<(), ContainerError> {
        const WHAT: &str = "pull an image";
        let (name, tag) = parts(image);
        let path = format!("/images/create?fromImage={}&tag={}", percent_encode(name), percent_encode(tag));
        self.follow(Call::post(WHAT, path).showing(credentials)).await
    }

    /// Imports an image from a file that the engine downloads, if the image is missing.
    pub async fn import(&self, image: &str, address: &str) -> Result<(), ContainerError> {
        if self.has_image(image).await? {
            return Ok(());
        }
        // Podman ignores a tag in a parameter of its own.
        let (name, tag) = parts(image);
        let path = format!(
            "/images/create?fromSrc={}&repo={}",
            percent_encode(address),
            percent_encode(&format!("{name}:{tag}"))
        );
        let failed = |source| ContainerError::Pull {
            image: image.to_owned(),
            note: format!(" from {address}"),
            source: Box::new(source),
        };
        self.follow(Call::post("import an image", path)).await.map_err(failed)
    }

    /// Waits for the end of a response that is a stream of JSON lines. An error is one of these lines.
    async fn follow(&self, call: Call) -> Result<(), ContainerError> {
        let what = call.what;
        let slow = |_| ContainerError::Slow(what);
        let response = tokio::time::timeout(REGISTRY_IDLE_TIMEOUT, self.send(call)).await.map_err(slow)??;
        let mut body = response.into_body();
        let mut line = Vec::new();
        while let Some(frame) = tokio::time::timeout(REGISTRY_IDLE_TIMEOUT, body.frame()).await.map_err(slow)? {
            let frame = frame.map_err(|_| ContainerError::Answer(what))?;
            for byte in frame.into_data().unwrap_or_default() {
                if byte == b'\n' || line.len() >= LINE_BYTES_MAX {
                    check(&line)?;
                    line.clear();
                } else {
                    line.push(byte);
                }
            }
        }
        check(&line)
    }
}

fn check(line: &[u8]) -> Result<(), ContainerError> {
    let said = serde_json::from_slice::<Value>(line).unwrap_or_default();
    // Version 1.48 of the API deprecates `error`.
    match said["errorDetail"]["message"].as_str().or(said["error"].as_str()) {
        Some(message) => Err(ContainerError::Refused { status: StatusCode::BAD_GATEWAY, message: message.to_owned() }),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_are_read_from_either_field() {
        for line in [r#"{"error":"denied"}"#, r#"{"errorDetail":{"message":"denied"}}"#] {
            assert_eq!(check(line.as_bytes()).unwrap_err().to_string(), "denied");
        }
        check(br#"{"status":"Pulling"}"#).unwrap();
    }

    #[test]
    fn image_names_are_split() {
        assert_eq!(parts("ubuntu"), ("ubuntu", "latest"));
        assert_eq!(parts("localhost:5000/a/b"), ("localhost:5000/a/b", "latest"));
        assert_eq!(parts("localhost:5000/a/b:1.2"), ("localhost:5000/a/b", "1.2"));
        assert_eq!(parts("a/b@sha256:00"), ("a/b", "sha256:00"));
    }
}
