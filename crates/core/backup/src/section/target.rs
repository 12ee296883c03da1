//! Reads where backups go, with the keys that each kind of target has.

use std::fmt;

use muster_doc::read::{Findings, MapReader};
use muster_doc::{Diagnostic, Spanned, codes};
use muster_types::NodeName;

const FORMS: &str = "write /FOLDER, sftp://HOST/FOLDER, s3://BUCKET, s3+https://HOST/BUCKET or node://NODE/FOLDER";

/// Fields for keys and credentials have the names of secrets. Paths do not end with a slash.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Target {
    /// On each node.
    Folder {
        path: String,
    },
    Sftp {
        user: String,
        host: String,
        port: u16,
        path: String,
        key: Option<String>,
        host_key: Option<String>,
    },
    /// `server`: its URL without a path.
    S3 {
        server: String,
        path: String,
        region: Option<String>,
        access_key: String,
        secret_key: String,
    },
    Node {
        node: NodeName,
        path: String,
    },
}

impl Target {
    pub(super) fn read(map: &mut MapReader<'_>, out: &mut Findings) -> Option<Spanned<Self>> {
        let to: Option<Spanned<String>> = map.required("to", FORMS, out);
        let parsed = to.as_ref().map(|to| Self::parse(to.value.trim()));
        let mut target = match (parsed, &to) {
            (Some(Ok(target)), _) => Some(target),
            (Some(Err(message)), Some(to)) => {
                out.push(Diagnostic::error(codes::READ_TYPE, message, FORMS).at(to.span, "not a target"));
                None
            }
            _ => None,
        };
        match &mut target {
            Some(Self::Sftp { key, host_key, .. }) => {
                *key = map.optional("key", out);
                *host_key = read_host_key(map, out);
            }
            Some(Self::S3 { region, access_key, secret_key, .. }) => {
                let hint = "name the secret that has it";
                *region = map.optional("region", out);
                *access_key = map.required("access_key", hint, out).unwrap_or_default();
                *secret_key = map.required("secret_key", hint, out).unwrap_or_default();
            }
            Some(Self::Folder { .. } | Self::Node { .. }) => {}
            None => {
                for key in ["key", "host_key", "region", "access_key", "secret_key"] {
                    map.get(key);
                }
            }
        }
        Some(Spanned { value: target?, span: to?.span })
    }

    fn parse(text: &str) -> Result<Self, String> {
        let Some((scheme, rest)) = text.split_once("://") else { return Ok(Self::Folder { path: folder(text)? }) };
        let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        let s3 = |server: String, path: &str| {
            let path = folder(path)?;
            Ok(Self::S3 { server, path, region: None, access_key: String::new(), secret_key: String::new() })
        };
        match scheme.to_lowercase().as_str() {
            "sftp" => {
                let (user, place) = authority.rsplit_once('@').unwrap_or(("root", authority));
                if !is_word(user, "-_.@") {
                    return Err("`to` cannot have a password; SFTP uses a key".to_owned());
                }
                let (host, port) = host_and_port(place)?;
                let (user, path) = (user.to_owned(), folder(path)?);
                Ok(Self::Sftp { user, host, port: port.unwrap_or(22), path, key: None, host_key: None })
            }
            "s3" => s3("https://s3.amazonaws.com".to_owned(), &format!("/{rest}")),
            scheme @ ("s3+https" | "s3+http") => {
                host_and_port(authority)?;
                s3(format!("{}://{authority}", scheme.trim_start_matches("s3+")), path)
            }
            "node" => {
                let node = NodeName::new(authority).map_err(|error| error.to_string())?;
                Ok(Self::Node { node, path: folder(path)? })
            }
            _ => Err(format!("backups cannot go to `{scheme}://`")),
        }
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Folder { path } => f.write_str(path),
            Self::Sftp { user, host, port, path, .. } => {
                let host = if host.contains(':') { format!("[{host}]") } else { host.clone() };
                let port = if *port == 22 { String::new() } else { format!(":{port}") };
                write!(f, "sftp://{user}@{host}{port}{path}")
            }
            Self::S3 { server, path, .. } => write!(f, "s3+{server}{path}"),
            Self::Node { node, path } => write!(f, "node://{node}{path}"),
        }
    }
}

/// Also accepts a line of `ssh-keyscan`, or of a `.pub` file.
fn read_host_key(map: &mut MapReader<'_>, out: &mut Findings) -> Option<String> {
    let text: String = map.optional("host_key", out)?;
    let words: Vec<&str> = text.split_whitespace().collect();
    let key = words.windows(2).find(|pair| pair[1].starts_with("AAAA")).map(|pair| pair.join(" "));
    if key.is_none() {
        map.field("host_key")?.wrong("a public key", "copy the server's /etc/ssh/ssh_host_ed25519_key.pub", out);
    }
    key
}

fn host_and_port(place: &str) -> Result<(String, Option<u16>), String> {
    let wrong = || "`to` needs a host, with an optional port and without a password".to_owned();
    let (host, port) = match place.rsplit_once(':').filter(|_| !place.ends_with(']')) {
        Some((host, port)) => (host, Some(port.parse().ok().filter(|port| *port > 0).ok_or_else(wrong)?)),
        None => (place, None),
    };
    let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    if is_word(host, "-_.:") { Ok((host.to_lowercase(), port)) } else { Err(wrong()) }
}

/// Paths are written to the settings of SSH and into its forced commands, which have no common way of quoting.
fn folder(text: &str) -> Result<String, String> {
    let parts: Vec<&str> = text.split('/').filter(|part| !part.is_empty()).collect();
    let is_plain = |part: &&str| !matches!(*part, "." | "..") && is_word(part, "-_.+~");
    if text.starts_with('/') && !parts.is_empty() && parts.iter().all(is_plain) {
        return Ok(format!("/{}", parts.join("/")));
    }
    Err("`to` needs a bucket, or an absolute path below `/`, of letters, digits and `-_.+`".to_owned())
}

fn is_word(text: &str, signs: &str) -> bool {
    !text.is_empty() && !text.starts_with('-') && text.chars().all(|it| it.is_alphanumeric() || signs.contains(it))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_targets_have_one_form_and_none_has_a_password() {
        let shown = |text| Target::parse(text).map(|target| target.to_string()).ok();
        for (text, expected) in [
            ("/mnt//usb/", "/mnt/usb"),
            ("SFTP://NAS:22/lab/", "sftp://root@nas/lab"),
            ("sftp://ada@[::1]:2222/~/lab", "sftp://ada@[::1]:2222/~/lab"),
            ("s3://bucket", "s3+https://s3.amazonaws.com/bucket"),
            ("s3+http://store:9000/bucket/lab", "s3+http://store:9000/bucket/lab"),
            ("node://store-1/srv/backups", "node://store-1/srv/backups"),
        ] {
            assert_eq!(shown(text).as_deref(), Some(expected));
        }
        let wrong =
            ["usb", "/", "/a/../b", "sftp://nas", "sftp://a:b@nas/c", "s3+https://a:b@c/d", "s3://", "ftp://a/b"];
        for text in wrong {
            assert_eq!(shown(text), None, "{text}");
        }
    }
}
