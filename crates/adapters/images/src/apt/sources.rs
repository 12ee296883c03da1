//! Finds the sources of Debian's packages: the matching lines of the machine's own apt, or a mirror.

use std::fmt;

use crate::Release;

/// Suffixes of the archive's suites after the code name. Backports are left to the user.
const SUITES: [&str; 3] = ["", "-updates", "-security"];
pub(super) const FIRMWARE: &str = "non-free-firmware";
const COMPONENTS: [&str; 4] = ["main", "contrib", "non-free", FIRMWARE];
/// Supported options; the others configure indexes that are not fetched.
const OPTIONS: [&str; 9] = [
    "signed-by",
    "trusted",
    "check-valid-until",
    "check-date",
    "date-max-future",
    "by-hash",
    "allow-insecure",
    "allow-weak",
    "allow-downgrade-to-insecure",
];
/// From the package debian-archive-keyring.
pub(crate) const KEYRING: &str = "/usr/share/keyrings/debian-archive-keyring.gpg";
const ARCHIVE: &str = "http://deb.debian.org/debian";

/// One line of a sources.list.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Source {
    pub(crate) options: Vec<(String, String)>,
    pub(crate) uri: String,
    pub(crate) suite: String,
    pub(crate) components: Vec<String>,
    /// A key embedded in the file itself, which only the deb822 format allows.
    pub(crate) key: Option<String>,
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("deb ")?;
        if !self.options.is_empty() {
            let options: Vec<String> = self.options.iter().map(|(name, value)| format!("{name}={value}")).collect();
            write!(f, "[{}] ", options.join(" "))?;
        }
        write!(f, "{} {} {}", self.uri, self.suite, self.components.join(" "))
    }
}

impl Source {
    fn new(uri: &str, suite: &str) -> Self {
        Self {
            options: vec![("signed-by".to_owned(), KEYRING.to_owned())],
            uri: uri.to_owned(),
            suite: suite.to_owned(),
            components: vec![COMPONENTS[0].to_owned()],
            key: None,
        }
    }

    pub(crate) fn option(&self, name: &str) -> Option<&str> {
        self.options.iter().find(|(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    /// Keeps a source only if it is Debian's own archive for that release, and only the components that Debian has.
    fn of_debian(mut self, release: Release) -> Option<Self> {
        let ours = |suite: &str| SUITES.iter().any(|end| suite.strip_prefix(release.suite()) == Some(end));
        let suite = self.suite.trim_end_matches('/').to_owned();
        self.components.retain(|component| COMPONENTS.contains(&component.as_str()));
        (ours(&suite) && !self.components.is_empty() && !self.uri.starts_with("cdrom:")).then_some(self)
    }
}

/// The lines for a release among a machine's own. Without any, those of its mirror for another release, or else Debian's
/// servers.
pub(crate) fn of_release(release: Release, all: &[Source]) -> Vec<Source> {
    let lines_for = |release: Release| {
        let mut found: Vec<Source> = Vec::new();
        for source in all.iter().cloned().filter_map(|source| source.of_debian(release)) {
            if !found.contains(&source) {
                found.push(source);
            }
        }
        found.iter().any(|source| source.suite == release.suite()).then_some(found)
    };
    let renamed = |other: Release| {
        // Other repositories name their suites as Debian does, but have their own keys and paths.
        let is_mirror = |source: &Source| {
            let has_key = source.option("signed-by").is_none_or(|key| key.contains("debian-archive-"));
            let path = source.uri.trim_end_matches('/');
            has_key && source.key.is_none() && (path.ends_with("/debian") || path.ends_with("/debian-security"))
        };
        let rename = |source: Source| Source {
            suite: source.suite.replacen(other.suite(), release.suite(), 1),
            options: vec![("signed-by".to_owned(), KEYRING.to_owned())],
            ..source
        };
        let found: Vec<Source> = lines_for(other)?.into_iter().filter(is_mirror).map(rename).collect();
        found.iter().any(|source| source.suite == release.suite()).then_some(found)
    };
    lines_for(release)
        .or_else(|| Release::ALL.into_iter().find_map(renamed))
        .unwrap_or_else(|| mirror(release, ARCHIVE))
}

/// A mirror of Debian's archive. If its path ends in `debian`, the sibling `debian-security` is used, too. Only the
/// first line must exist on the server: small mirrors lack the others.
pub(crate) fn mirror(release: Release, url: &str) -> Vec<Source> {
    let (url, suite) = (url.trim_end_matches('/'), release.suite());
    let mut sources = vec![Source::new(url, suite), Source::new(url, &format!("{suite}-updates"))];
    if url.ends_with("/debian") {
        sources.push(Source::new(&format!("{url}-security"), &format!("{suite}-security")));
    }
    sources
}

/// The format of `sources.list`: `deb [option=value …] uri suite component…`.
pub(crate) fn one_line(text: &str) -> Vec<Source> {
    text.lines().filter_map(read_line).collect()
}

fn read_line(line: &str) -> Option<Source> {
    let line = line.split('#').next().unwrap_or_default().trim();
    let rest = line.strip_prefix("deb")?.strip_prefix([' ', '\t'])?.trim_start();
    let (options, rest) = match rest.strip_prefix('[') {
        Some(rest) => rest.split_once(']')?,
        None => ("", rest),
    };
    let mut words = rest.split_whitespace();
    let (uri, suite) = (words.next()?, words.next()?);
    let options = options.split_whitespace().filter_map(|option| option.split_once('='));
    let known = options.map(|(name, value)| (name.to_ascii_lowercase(), value.to_owned()));
    Some(Source {
        options: known.filter(|(name, _)| OPTIONS.contains(&name.as_str())).collect(),
        uri: uri.to_owned(),
        suite: suite.to_owned(),
        components: words.map(str::to_owned).collect(),
        key: None,
    })
}

/// The format of `*.sources`: paragraphs of fields, as deb822(5) has them.
pub(crate) fn deb822(text: &str) -> Vec<Source> {
    let mut sources = Vec::new();
    let mut fields: Vec<(String, String)> = Vec::new();
    for line in text.lines().chain([""]) {
        if line.trim().is_empty() {
            sources.extend(paragraph(&std::mem::take(&mut fields)));
        } else if line.starts_with('#') {
        } else if line.starts_with([' ', '\t']) {
            if let Some((_, value)) = fields.last_mut() {
                value.push('\n');
                // A blank line in a value is written as a dot.
                let line = line.trim();
                value.push_str(if line == "." { "" } else { line });
            }
        } else if let Some((name, value)) = line.split_once(':') {
            fields.push((name.trim().to_ascii_lowercase(), value.trim().to_owned()));
        }
    }
    sources
}

fn paragraph(fields: &[(String, String)]) -> Vec<Source> {
    let field = |name: &str| fields.iter().find(|(key, _)| key == name).map_or("", |(_, value)| value.as_str());
    let words = |name: &str| field(name).split_whitespace().map(str::to_owned).collect::<Vec<_>>();
    let off = ["no", "false", "0", "off", "without", "disable"].contains(&field("enabled"));
    if off || !words("types").iter().any(|kind| kind == "deb") {
        return Vec::new();
    }
    let key = field("signed-by").contains("-----BEGIN").then(|| field("signed-by").trim().to_owned());
    let kept = fields.iter().filter(|(name, value)| OPTIONS.contains(&name.as_str()) && !value.contains("-----BEGIN"));
    let options: Vec<(String, String)> =
        kept.map(|(name, value)| (name.clone(), value.split_whitespace().collect::<Vec<_>>().join(","))).collect();
    let mut sources = Vec::new();
    for uri in words("uris") {
        for suite in words("suites") {
            let (options, components, key) = (options.clone(), words("components"), key.clone());
            sources.push(Source { options, uri: uri.clone(), suite, components, key });
        }
    }
    sources
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(sources: &[Source]) -> Vec<String> {
        sources.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn debian_s_lines_are_found_among_others() {
        let text = "# mine\n\
                    deb http://ftp.example/debian bookworm main contrib  # a comment\n\
                    deb-src http://ftp.example/debian bookworm main\n\
                    deb [arch=amd64 signed-by=/etc/k.gpg] https://s.example/ bookworm-security/ main own\n\
                    deb http://ftp.example/debian bookworm-backports main\n\
                    deb https://docker.example/linux/debian bookworm stable\n\
                    deb cdrom:[Debian 12]/ bookworm main\n\
                    deb http://ftp.example/debian bookworm main contrib\n";
        let expected = [
            "deb http://ftp.example/debian bookworm main contrib",
            "deb [signed-by=/etc/k.gpg] https://s.example/ bookworm-security/ main",
        ];
        assert_eq!(lines(&of_release(Release::Debian12, &one_line(text))), expected);
    }

    #[test]
    fn paragraphs_are_lines_for_each_suite() {
        let text = "# http://snapshot\nTypes: deb deb-src\nURIs: http://a/debian http://b/debian\n\
                    Suites: bookworm bookworm-updates\nComponents: main\nSigned-By: /k.gpg\n\n\
                    Types: deb\nEnabled: no\nURIs: http://off\nSuites: bookworm\nComponents: main\n\n\
                    Types: deb\nURIs: http://c\nSuites: bookworm\nComponents: main\nSigned-By:\n \
                    -----BEGIN PGP PUBLIC KEY BLOCK-----\n .\n mQIN\n -----END PGP PUBLIC KEY BLOCK-----\n";
        let sources = of_release(Release::Debian12, &deb822(text));
        let expected = [
            "deb [signed-by=/k.gpg] http://a/debian bookworm main",
            "deb [signed-by=/k.gpg] http://a/debian bookworm-updates main",
            "deb [signed-by=/k.gpg] http://b/debian bookworm main",
            "deb [signed-by=/k.gpg] http://b/debian bookworm-updates main",
            "deb http://c bookworm main",
        ];
        assert_eq!(lines(&sources), expected);
        let key = "-----BEGIN PGP PUBLIC KEY BLOCK-----\n\nmQIN\n-----END PGP PUBLIC KEY BLOCK-----";
        assert_eq!(sources[4].key.as_deref(), Some(key));
    }

    #[test]
    fn the_machine_s_mirror_serves_other_releases() {
        let text = "deb http://ftp.example/debian trixie main\n\
                    deb http://ftp.example/debian-security trixie-security main\n\
                    deb [signed-by=/etc/vendor.gpg] https://vendor.example/debian trixie main\n";
        let expected = [
            format!("deb [signed-by={KEYRING}] http://ftp.example/debian bookworm main"),
            format!("deb [signed-by={KEYRING}] http://ftp.example/debian-security bookworm-security main"),
        ];
        assert_eq!(lines(&of_release(Release::Debian12, &one_line(text))), expected);
        assert_eq!(of_release(Release::Debian13, &one_line(text)), one_line(text));
    }

    #[test]
    fn other_machines_use_debian_s_servers_unless_a_mirror_is_set() {
        let ubuntu = "deb http://archive.ubuntu.com/ubuntu noble main\n";
        let found = of_release(Release::Debian12, &one_line(ubuntu));
        assert_eq!(found, mirror(Release::Debian12, ARCHIVE));
        assert_eq!(found.len(), 3);
        assert_eq!(found[2].uri, "http://deb.debian.org/debian-security");
        let small = mirror(Release::Debian12, "http://127.0.0.1:9/");
        assert_eq!(small.len(), 2);
        assert_eq!((small[0].uri.as_str(), small[0].option("signed-by")), ("http://127.0.0.1:9", Some(KEYRING)));
    }
}
