//! Builds packages for dpkg and rpm from a folder of files, with the tools of those systems.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Result;

use crate::{Architecture, Release, remove, run, tree};

/// A package must name a maintainer; this address receives no mail.
const MAINTAINER: &str = "Muster <muster@localhost>";
const SETTINGS: &str = "/etc/default/muster";

const DEB_SCRIPTS: [(&str, &str); 3] = [
    ("postinst", include_str!("../files/debian/postinst")),
    ("prerm", include_str!("../files/debian/prerm")),
    ("postrm", include_str!("../files/debian/postrm")),
];

/// The argument of these scripts is the number of versions that are installed afterwards.
const RPM_SCRIPTS: &str = r#"%preun
if [ "$1" = 0 ] && [ -d /run/systemd/system ]; then systemctl disable --now --quiet muster.service || :; fi
%postun
if [ -d /run/systemd/system ]; then
    systemctl daemon-reload || :
    if [ "$1" != 0 ]; then systemctl try-restart muster.service || :; fi
fi
"#;

/// The files are packaged as they are, and the program needs no libraries.
const RPM_MACROS: [&str; 5] = [
    "__os_install_post %{nil}",
    "debug_package %{nil}",
    "_build_id_links none",
    "_binaries_in_noarch_packages_terminate_build 0",
    "use_source_date_epoch_as_buildtime 1",
];

pub(crate) struct Package<'a> {
    pub(crate) release: &'a Release<'a>,
    pub(crate) name: String,
    /// `None`: it can be installed on any machine, and has neither settings nor a service.
    pub(crate) architecture: Option<Architecture>,
    pub(crate) summary: &'a str,
    pub(crate) description: &'a str,
    /// Its files, at their paths below this folder.
    pub(crate) staged: &'a Path,
}

impl Package<'_> {
    pub(crate) fn deb(&self, folder: &Path) -> Result<PathBuf> {
        let Self { release, name, summary, description, staged, .. } = self;
        let (version, architecture) = (release.version, self.architecture.map_or("all", |it| it.debian));
        let kibibytes = tree::files(staged)?.iter().map(|(_, bytes)| bytes).sum::<u64>().div_ceil(1024);
        let mut control = format!(
            "Package: {name}\nVersion: {version}\nArchitecture: {architecture}\nMaintainer: {MAINTAINER}\nSection: admin\n\
             Priority: optional\nInstalled-Size: {kibibytes}\nDescription: {summary}\n {description}\n"
        );
        let scripts = staged.join("DEBIAN");
        if self.architecture.is_some() {
            control.push_str("Recommends: openssh-client, uidmap\nSuggests: mmdebstrap\n");
            tree::write(&scripts.join("conffiles"), format!("{SETTINGS}\n").as_bytes(), 0o644)?;
            DEB_SCRIPTS.iter().try_for_each(|(name, text)| tree::write(&scripts.join(name), text.as_bytes(), 0o755))?;
        }
        tree::write(&scripts.join("control"), control.as_bytes(), 0o644)?;
        let path = folder.join(format!("{name}_{version}_{architecture}.deb"));
        let mut build = Command::new("dpkg-deb");
        build.args(["--root-owner-group", "-Z", release.compressor, "--build"]).arg(staged).arg(&path);
        run(build.env("SOURCE_DATE_EPOCH", release.time.to_string()))?;
        remove(&scripts)?;
        Ok(path)
    }

    /// `work` is a folder for temporary files.
    pub(crate) fn rpm(&self, work: &Path, folder: &Path) -> Result<PathBuf> {
        let Self { release, name, summary, description, staged, .. } = self;
        let (version, architecture) = (release.version, self.architecture.map_or("noarch", |it| it.kernel));
        let (relations, scripts) =
            if self.architecture.is_some() { ("Recommends: openssh-clients\n", RPM_SCRIPTS) } else { ("", "") };
        let mut spec = format!(
            "Name: {name}\nVersion: {version}\nRelease: 1\nSummary: {summary}\nLicense: (MIT OR Apache-2.0) AND MPL-2.0\nAutoReqProv: no\n\
             {relations}%description\n{description}\n%install\ncp -a \"$MUSTER_STAGED/.\" \"$RPM_BUILD_ROOT\"\n{scripts}\
             %files\n%defattr(-,root,root)\n"
        );
        for (path, _) in tree::files(staged)? {
            let path = Path::new("/").join(path);
            let kind = if path == Path::new(SETTINGS) { "%config(noreplace) " } else { "" };
            writeln!(spec, "{kind}\"{}\"", path.display())?;
        }
        let (work, file) = (std::path::absolute(work)?.join("rpm"), format!("{name}-{version}-1.{architecture}.rpm"));
        tree::write(&work.join("package.spec"), spec.as_bytes(), 0o644)?;
        let payload = if release.compressor == "none" { "w0.gzdio" } else { "w6.xzdio" };
        let own = [format!("_topdir {}", work.display()), format!("_binary_payload {payload}")];
        let mut build = Command::new("rpmbuild");
        build.args(["-bb", "--target", architecture]).arg(work.join("package.spec"));
        for definition in own.iter().map(String::as_str).chain(RPM_MACROS) {
            build.args(["--define", definition]);
        }
        build.env("MUSTER_STAGED", std::path::absolute(staged)?).env("SOURCE_DATE_EPOCH", release.time.to_string());
        // Debian's rpm creates its database in the home folder.
        run(build.env("HOME", &work))?;
        fs_err::rename(work.join("RPMS").join(architecture).join(&file), folder.join(&file))?;
        Ok(folder.join(file))
    }
}
