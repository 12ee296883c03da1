//! A repository of small packages, with the release file, components and apt settings that the program reads.

#![expect(clippy::unwrap_used, reason = "a test that cannot be set up has failed")]

use std::fmt::Write as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, SystemTime};

use tempfile::TempDir;

pub struct Repository {
    folder: TempDir,
}

/// The content of a package besides its name.
#[derive(Default)]
pub struct Package<'a> {
    pub version: &'a str,
    /// Runs when the package is set up.
    pub script: &'a str,
    /// Further lines for its control file, such as `Conflicts: cron\n`.
    pub fields: &'a str,
    /// Size of a file that cannot be compressed.
    pub noise_bytes: usize,
    /// Absolute paths with their contents. Those below `/etc` are configuration files, and scripts are executable.
    pub files: &'a [(&'a str, &'a str)],
}

impl Repository {
    #[expect(clippy::new_without_default, reason = "it writes files")]
    pub fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let text = format!("deb [trusted=yes] file:{} bookworm main\n", folder.path().display());
        fs_err::write(folder.path().join("sources.list"), text).unwrap();
        let text = format!(
            "Dir::Etc::sourcelist \"{}/sources.list\";\nDir::Etc::sourceparts \"/dev/null\";\n",
            folder.path().display()
        );
        fs_err::write(folder.path().join("apt.conf"), text).unwrap();
        let repository = Self { folder };
        repository.index();
        repository
    }

    /// The value of `APT_CONFIG`.
    pub fn configuration(&self) -> PathBuf {
        self.path("apt.conf")
    }

    /// Used hosts have it at `/run/repository`.
    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Adds a package, or a newer version of it.
    pub fn add(&self, name: &str, package: &Package<'_>) {
        let tree = tempfile::tempdir().unwrap();
        let inside = |path: &str| tree.path().join(path);
        for folder in ["DEBIAN", "usr/lib/muster-tests"] {
            fs_err::create_dir_all(inside(folder)).unwrap();
        }
        fs_err::set_permissions(tree.path(), std::fs::Permissions::from_mode(0o755)).unwrap();
        let version = if package.version.is_empty() { "1" } else { package.version };
        let control = format!(
            "Package: {name}\nVersion: {version}\nArchitecture: all\nMaintainer: Tests <tests@example.org>\n\
             Description: made by a test\n{}",
            package.fields
        );
        fs_err::write(inside("DEBIAN/control"), &control).unwrap();
        if !package.script.is_empty() {
            fs_err::write(inside("DEBIAN/postinst"), format!("#!/bin/sh\n{}\n", package.script)).unwrap();
            fs_err::set_permissions(inside("DEBIAN/postinst"), std::fs::Permissions::from_mode(0o755)).unwrap();
        }
        fs_err::write(inside(&format!("usr/lib/muster-tests/{name}")), noise(package.noise_bytes)).unwrap();
        write_files(tree.path(), package.files);
        let file = self.path(&format!("{name}_{version}_all.deb"));
        let built = Command::new("dpkg-deb")
            .args(["--root-owner-group", "-Znone", "--build"])
            .args([tree.path(), &file])
            .output()
            .unwrap();
        assert!(built.status.success(), "{built:?}");
        fs_err::write(file.with_extension("control"), control).unwrap();
        self.index();
    }

    /// Downloads the packages of Debian that a system with this status file of dpkg lacks for these names.
    pub fn add_from_debian(&self, status: &str, names: &str) {
        fs_err::write(self.path("status"), status).unwrap();
        let script = r#"mkdir -p downloads/partial
            apt-get --quiet --assume-yes --download-only --no-install-recommends -o Debug::NoLocking=true \
                -o "Dir::State::status=$PWD/status" -o "Dir::Cache::archives=$PWD/downloads" \
                -o Dir::Cache::pkgcache= -o Dir::State::extended_states=/dev/null install $0
            for file in downloads/*.deb; do
                name=$(dpkg-deb --field "$file" Package)_debian_any
                dpkg-deb --field "$file" >"$name.control"
                mv "$file" "$name.deb"
            done"#;
        let downloaded = Command::new("sh").args(["-ec", script, names]).current_dir(self.folder()).output().unwrap();
        assert!(downloaded.status.success(), "{downloaded:?}");
        self.index();
    }

    /// Writes the list of packages, and a Release file that refers to it.
    fn index(&self) {
        let mut packages = String::new();
        for entry in fs_err::read_dir(self.folder.path()).unwrap() {
            let path = entry.unwrap().path();
            if path.extension().is_none_or(|extension| extension != "control") {
                continue;
            }
            let file = path.with_extension("deb");
            let name = file.file_name().unwrap().to_string_lossy().into_owned();
            let (size, hash) = (file.metadata().unwrap().len(), sha256(&file));
            let control = fs_err::read_to_string(&path).unwrap();
            write!(packages, "{control}Filename: {name}\nSize: {size}\nSHA256: {hash}\n\n").unwrap();
        }
        let architecture = Command::new("dpkg").arg("--print-architecture").output().unwrap().stdout;
        let architecture = String::from_utf8(architecture).unwrap().trim().to_owned();
        let list = format!("main/binary-{architecture}/Packages");
        let path = self.path(&format!("dists/bookworm/{list}"));
        fs_err::create_dir_all(path.parent().unwrap()).unwrap();
        fs_err::write(&path, &packages).unwrap();
        let (size, hash) = (packages.len(), sha256(&path));
        let release = format!(
            "Suite: bookworm\nCodename: bookworm\nComponents: main\nArchitectures: {architecture}\n\
             SHA256:\n {hash} {size} {list}\n"
        );
        let path = self.path("dists/bookworm/Release");
        let former = path.metadata().and_then(|file| file.modified()).unwrap_or(SystemTime::UNIX_EPOCH);
        fs_err::write(&path, release).unwrap();
        // apt takes a file from the same second for unchanged.
        let modified = SystemTime::now().max(former + Duration::from_secs(1));
        fs_err::File::open(path).unwrap().file().set_modified(modified).unwrap();
    }
}

fn write_files(tree: &Path, files: &[(&str, &str)]) {
    let mut configuration = String::new();
    for (path, content) in files {
        let file = tree.join(path.trim_start_matches('/'));
        fs_err::create_dir_all(file.parent().unwrap()).unwrap();
        fs_err::write(&file, content).unwrap();
        let mode = if content.starts_with("#!") { 0o755 } else { 0o644 };
        fs_err::set_permissions(file, std::fs::Permissions::from_mode(mode)).unwrap();
        if path.starts_with("/etc/") {
            writeln!(configuration, "{path}").unwrap();
        }
    }
    fs_err::write(tree.join("DEBIAN/conffiles"), configuration).unwrap();
}

fn sha256(file: &Path) -> String {
    let output = Command::new("sha256sum").arg(file).output().unwrap().stdout;
    String::from_utf8(output).unwrap().split_whitespace().next().unwrap().to_owned()
}

fn noise(bytes: usize) -> Vec<u8> {
    let mut state = 20_261_120_u64;
    let mut next = || {
        // xorshift64.
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        state.to_le_bytes()[0]
    };
    (0..bytes).map(|_| next()).collect()
}
