//! Parses URLs of storage systems, and paths of this machine.

use percent_encoding::percent_decode_str;

use crate::{ErrorKind, Result, StorageError, name};

/// A storage system, and a path in it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Location {
    pub(crate) server: Server,
    /// Without a slash at its end. In object stores it begins with the bucket.
    pub(crate) path: String,
    /// Whether it was written with a slash at its end.
    pub ends_with_slash: bool,
    /// For messages: as it was written, without that slash and without a query, which may contain a token.
    pub(crate) text: String,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Server {
    Here,
    S3 {
        endpoint: Option<String>,
        profile: Option<String>,
    },
    Swift {
        cloud: Option<String>,
    },
    Sftp {
        host: String,
        route: Route,
    },
    /// `origin` is `https://host:port`.
    Web {
        origin: String,
        query: Option<String>,
        is_dav: bool,
    },
    /// A bucket in one of `OPTIONAL`.
    Optional {
        service: String,
        bucket: String,
    },
}

/// How an SFTP server is reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Route {
    /// `sftp://`: the subsystem of an account that may have no shell.
    Subsystem,
    /// `host://`, which stands for a path with `--hosts`: the account can run commands.
    Host,
    /// `node://`, which stands for a path on a node: its agent starts the server.
    Node,
}

/// The services of `OpenDAL`, and whether they are built in. Their schemes are also the names of their features.
const OPTIONAL: [(&str, bool); 2] = [("azblob", cfg!(feature = "azblob")), ("gcs", cfg!(feature = "gcs"))];

/// Whether a word begins with a scheme, such as `s3://`.
pub fn is_url(word: &str) -> bool {
    word.trim_start().split_once("://").is_some_and(|(scheme, _)| {
        scheme.starts_with(|first: char| first.is_ascii_alphabetic())
            && scheme.chars().all(|letter| letter.is_ascii_alphanumeric() || "+-".contains(letter))
    })
}

impl Location {
    /// Paths of HTTP and `WebDAV` are percent-encoded; all others are taken as they are.
    pub fn parse(word: &str) -> Result<Self> {
        let Some((scheme, rest)) = word.trim_start().split_once("://").filter(|_| is_url(word)) else {
            return Self::here(word);
        };
        let scheme = scheme.to_ascii_lowercase();
        let is_web = ["http", "https", "dav", "davs", "webdav", "webdavs"].contains(&scheme.as_str());
        let rest = if is_web { rest.trim_end().split('#').next().unwrap_or_default() } else { rest };
        let (rest, query) =
            rest.split_once('?').filter(|_| is_web).map_or((rest, None), |(it, query)| (it, Some(query)));
        let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
        let (user, host) = authority.rsplit_once('@').map_or((None, authority), |(user, host)| (Some(user), host));
        if user.is_some_and(|user| is_web || user.contains(':')) {
            let message = format!("the URL for {host} contains credentials, which other users could see");
            return Err(invalid(message).hint("use ~/.netrc, a key of ssh, or the configuration of AWS or OpenStack"));
        }
        if host.is_empty() && !["s3", "swift", "file"].contains(&scheme.as_str()) {
            return Err(invalid(format!("`{scheme}://{rest}` names no host")));
        }
        let (user, in_bucket) = (user.map(str::to_owned), format!("{host}/{path}"));
        let (server, path) = match scheme.as_str() {
            "file" => return Self::here(&format!("/{path}")),
            "s3" => (Server::S3 { endpoint: None, profile: user }, in_bucket),
            "s3+http" | "s3+https" => {
                (Server::S3 { endpoint: Some(format!("{}://{host}", &scheme[3..])), profile: user }, path.to_owned())
            }
            "swift" => (Server::Swift { cloud: user }, in_bucket),
            "sftp" => return Ok(Self::sftp(authority, path, Route::Subsystem, rest)),
            "host" => return Ok(Self::sftp(authority, path, Route::Host, rest)),
            "node" => return Ok(Self::sftp(authority, path, Route::Node, rest)),
            _ if is_web => {
                let origin = format!("http{}://{host}", if scheme.ends_with('s') { "s" } else { "" });
                let path = percent_decode_str(path).decode_utf8();
                let path = path.map_err(|_| invalid(format!("the path of `{scheme}://{rest}` is not valid UTF-8")))?;
                (Server::Web { origin, query: query.map(str::to_owned), is_dav: scheme.contains("dav") }, path.into())
            }
            service if OPTIONAL.contains(&(service, true)) => {
                (Server::Optional { service: scheme.clone(), bucket: host.to_owned() }, in_bucket)
            }
            service if OPTIONAL.contains(&(service, false)) => {
                return Err(invalid(format!("this program was built without support for `{scheme}://`"))
                    .hint(format!("build it with `cargo build --release --features {scheme}`")));
            }
            _ => {
                return Err(invalid(format!("storage systems with URLs `{scheme}://` are not supported"))
                    .hint("URLs begin with s3://, s3+https://, swift://, sftp://, https:// or davs://"));
            }
        };
        let path = path.trim_end_matches('/').to_owned();
        let text = format!("{scheme}://{}", rest.trim_end_matches('/'));
        Ok(Self { server, path, ends_with_slash: rest.ends_with('/'), text })
    }

    /// Messages about a machine begin with its name, so its locations are shown without it.
    fn sftp(host: &str, written: &str, route: Route, rest: &str) -> Self {
        let below_home = written.strip_prefix('~').filter(|rest| rest.is_empty() || rest.starts_with('/'));
        let path = below_home.map_or_else(|| format!("/{written}"), |rest| format!(".{rest}"));
        let (text, has_no_name) = match route {
            Route::Subsystem => (format!("sftp://{}", rest.trim_end_matches('/')), false),
            _ => (
                without_last_slash(below_home.map_or(&path, |_| written)).to_owned(),
                matches!(path.rsplit('/').next(), Some("." | "..")),
            ),
        };
        let (server, path) = (Server::Sftp { host: host.to_owned(), route }, without_last_slash(&path).to_owned());
        Self { server, path, ends_with_slash: has_no_name || rest.ends_with('/'), text }
    }

    fn here(word: &str) -> Result<Self> {
        let mut path = std::path::absolute(name::to_path(word))?;
        let has_no_name = path.file_name().is_none();
        if has_no_name {
            path = fs_err::canonicalize(path)?;
        }
        let path = &name::from_path(path);
        Ok(Self {
            server: Server::Here,
            path: without_last_slash(path).to_owned(),
            ends_with_slash: has_no_name || word == "." || word.ends_with('/') || word.ends_with("/."),
            text: without_last_slash(word).to_owned(),
        })
    }

    /// Whether it is a path of this machine.
    pub fn is_local(&self) -> bool {
        self.server == Server::Here
    }

    /// Whether it is a path of a node, or of a host that was named with `--hosts`.
    pub(crate) fn is_machine(&self) -> bool {
        matches!(self.server, Server::Sftp { route: Route::Host | Route::Node, .. })
    }

    /// Also names the machine.
    pub(crate) fn in_full(&self) -> String {
        match &self.server {
            Server::Sftp { host, .. } if self.is_machine() => format!("{host}:{self}"),
            _ => self.to_string(),
        }
    }

    /// Whether it was written with `.` or `..` as its last part.
    pub fn ends_with_dots(&self) -> bool {
        [&self.text, &self.path].iter().any(|text| matches!(text.rsplit('/').next(), Some("." | "..")))
    }

    /// The last part of the path; empty for the root of a system.
    pub fn name(&self) -> &str {
        self.path.rsplit('/').next().filter(|name| ![".", ".."].contains(name)).unwrap_or_default()
    }

    /// A text that means the same in any working folder.
    pub fn absolute(word: &str) -> Result<String> {
        let location = Self::parse(word)?;
        let slash = if location.ends_with_slash { "/" } else { "" };
        Ok(if location.is_local() { format!("{}{slash}", location.path) } else { word.to_owned() })
    }

    pub fn join(&self, name: &str) -> Self {
        let (path, text) = (join(&self.path, name), join(&self.text, name));
        Self { server: self.server.clone(), path, ends_with_slash: false, text }
    }

    pub(crate) fn parent(&self) -> Self {
        let (path, text) = (parent(&self.path).to_owned(), parent(&self.text).to_owned());
        Self { server: self.server.clone(), path, ends_with_slash: true, text }
    }
}

impl std::fmt::Display for Location {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}", muster_types::OneLine(&name::lossy(&self.text)))
    }
}

pub(crate) fn join(folder: &str, name: &str) -> String {
    let slash = if folder.is_empty() || name.is_empty() || folder.ends_with('/') { "" } else { "/" };
    [folder, slash, name].concat()
}

pub(crate) fn parent(path: &str) -> &str {
    match path.rsplit_once('/') {
        Some(("", _)) => "/",
        Some((folder, _)) => folder,
        None => "",
    }
}

fn without_last_slash(path: &str) -> &str {
    Some(path.trim_end_matches('/')).filter(|rest| !rest.is_empty()).unwrap_or("/")
}

fn invalid(message: String) -> StorageError {
    StorageError::new(ErrorKind::Invalid, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_name_a_server_and_a_path() {
        let s3 = |endpoint: Option<&str>, profile: Option<&str>| Server::S3 {
            endpoint: endpoint.map(str::to_owned),
            profile: profile.map(str::to_owned),
        };
        let web = Server::Web { origin: "https://h".to_owned(), query: Some("k=1".to_owned()), is_dav: false };
        for (word, server, path) in [
            ("S3://b/a b?%20/", s3(None, None), "b/a b?%20"),
            ("s3://", s3(None, None), ""),
            ("s3+http://lab@h:9000/b/k", s3(Some("http://h:9000"), Some("lab")), "b/k"),
            ("sftp://me@h:22/~/x", Server::Sftp { host: "me@h:22".to_owned(), route: Route::Subsystem }, "./x"),
            ("sftp://h/", Server::Sftp { host: "h".to_owned(), route: Route::Subsystem }, "/"),
            (" https://h/a%20b?k=1#top\n", web, "a b"),
            ("file:///tmp/", Server::Here, "/tmp"),
        ] {
            let location = Location::parse(word).unwrap();
            assert_eq!((location.server, location.path.as_str()), (server, path), "{word}");
        }
    }

    #[test]
    fn secrets_in_urls_are_refused_or_hidden() {
        for word in ["sftp://me:secret@h/x", "https://me:secret@h/x"] {
            assert!(!Location::parse(word).unwrap_err().message.contains("secret"));
        }
        assert_eq!(Location::parse("https://h/x?token=secret").unwrap().to_string(), "https://h/x");
    }
}
