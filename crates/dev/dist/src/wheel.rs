//! Packs the Python package as a wheel, by the specification of binary distributions.

use std::fmt::Write as _;
use std::io::Write as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use flate2::write::DeflateEncoder;
use flate2::{Compression, Crc};
use sha2::{Digest as _, Sha256};

use crate::Release;

const LICENCES: [&str; 3] = ["LICENSE-APACHE", "LICENSE-MIT", "NOTICE"];
/// The first of January 1980, the earliest date of the zip format, so that builds are reproducible.
const DATE: u16 = 0x21;

struct Entry {
    path: String,
    content: Vec<u8>,
    mode: u32,
}

/// With `program`, pip installs that as the command `muster`.
pub(crate) fn write(release: &Release<'_>, program: Option<&Path>, folder: &Path) -> Result<PathBuf> {
    let source = release.root.join("python");
    let project: toml::Table = toml::from_str(&fs_err::read_to_string(source.join("pyproject.toml"))?)?;
    let project = &project["project"];
    let stem = format!("{}-{}", text(&project["name"])?.replace('-', "_"), release.version);
    // The program is static, so it runs with either C library.
    let platforms = match program {
        Some(_) => ["manylinux_2_17", "musllinux_1_1"]
            .map(|system| format!("{system}_{}", release.architecture.kernel))
            .to_vec(),
        None => vec!["any".to_owned()],
    };
    let file = |path: String, content: Vec<u8>| Entry { path, content, mode: 0o644 };
    let mut entries = Vec::new();
    for found in fs_err::read_dir(source.join("muster"))? {
        let found = found?;
        if found.file_type()?.is_file() {
            entries.push(file(format!("muster/{}", found.file_name().display()), fs_err::read(found.path())?));
        }
    }
    entries.sort_by(|one, other| one.path.cmp(&other.path));
    if let Some(program) = program {
        entries.push(Entry { mode: 0o755, ..file(format!("{stem}.data/scripts/muster"), fs_err::read(program)?) });
    }
    let info = |name: &str| format!("{stem}.dist-info/{name}");
    for name in LICENCES {
        entries.push(file(info(&format!("licenses/{name}")), fs_err::read(release.root.join(name))?));
    }
    let mut wheel = "Wheel-Version: 1.0\nGenerator: muster-dist\nRoot-Is-Purelib: true\n".to_owned();
    platforms.iter().try_for_each(|platform| writeln!(wheel, "Tag: py3-none-{platform}"))?;
    entries.push(file(info("METADATA"), metadata(project, release.version, &source)?.into()));
    entries.push(file(info("WHEEL"), wheel.into()));
    entries.push(file(info("entry_points.txt"), entry_points(project)?.into()));
    let mut record = String::new();
    for Entry { path, content, .. } in &entries {
        writeln!(record, "{path},sha256={},{}", BASE64_URL_SAFE_NO_PAD.encode(Sha256::digest(content)), content.len())?;
    }
    writeln!(record, "{},,", info("RECORD"))?;
    entries.push(file(info("RECORD"), record.into()));
    let level = if release.compressor == "none" { Compression::none() } else { Compression::best() };
    let path = folder.join(format!("{stem}-py3-none-{}.whl", platforms.join(".")));
    fs_err::write(&path, zip(&entries, level)?)?;
    Ok(path)
}

fn text(value: &toml::Value) -> Result<&str> {
    value.as_str().with_context(|| format!("pyproject.toml: {value} is not a text"))
}

fn metadata(project: &toml::Value, version: &str, source: &Path) -> Result<String> {
    let mut page = format!("Metadata-Version: 2.4\nVersion: {version}\nDescription-Content-Type: text/markdown\n");
    let fields = [
        ("Name", "name"),
        ("Summary", "description"),
        ("License-Expression", "license"),
        ("Requires-Python", "requires-python"),
    ];
    for (field, key) in fields {
        writeln!(page, "{field}: {}", text(&project[key])?)?;
    }
    LICENCES.iter().try_for_each(|name| writeln!(page, "License-File: {name}"))?;
    Ok(format!("{page}\n{}", fs_err::read_to_string(source.join(text(&project["readme"])?))?))
}

fn entry_points(project: &toml::Value) -> Result<String> {
    let mut page = String::new();
    for (group, points) in project["entry-points"].as_table().into_iter().flatten() {
        writeln!(page, "[{group}]")?;
        for (name, module) in points.as_table().into_iter().flatten() {
            writeln!(page, "{name} = {}", text(module)?)?;
        }
    }
    Ok(page)
}

/// Section 4.3 of PKWARE's description of the format.
fn zip(entries: &[Entry], level: Compression) -> Result<Vec<u8>> {
    /// Applies only without compression.
    const DEFLATED_BYTES_MAX: usize = 1 << 20;

    let shorts = |values: &[u16]| values.iter().flat_map(|value| value.to_le_bytes()).collect::<Vec<u8>>();
    let longs = |values: &[u32]| values.iter().flat_map(|value| value.to_le_bytes()).collect::<Vec<u8>>();
    let (mut archive, mut directory) = (Vec::new(), Vec::new());
    for Entry { path, content, mode } in entries {
        let mut crc = Crc::new();
        crc.update(content);
        // Even without compression, the encoder of a debug build needs many seconds for the program.
        let is_stored = level == Compression::none() && content.len() > DEFLATED_BYTES_MAX;
        let packed = if is_stored { content.clone() } else { deflate(content, level)? };
        let method = if is_stored { 0 } else { 8 };
        // Version 2.0, no flags, the method, midnight; the sizes; no extra field.
        let common = [
            shorts(&[20, 0, method, 0, DATE]),
            longs(&[crc.sum(), packed.len().try_into()?, content.len().try_into()?]),
            shorts(&[path.len().try_into()?, 0]),
        ]
        .concat();
        // Made on Unix, so the upper half of the attributes is the mode of a regular file.
        let place = longs(&[(0o100_000 | mode) << 16, archive.len().try_into()?]);
        directory.extend([&b"PK\x01\x02\x14\x03"[..], &common, &[0; 6], &place, path.as_bytes()].concat());
        archive.extend([&b"PK\x03\x04"[..], &common, path.as_bytes(), &packed].concat());
    }
    let (count, place) = (entries.len().try_into()?, longs(&[directory.len().try_into()?, archive.len().try_into()?]));
    Ok([&archive[..], &directory, b"PK\x05\x06", &shorts(&[0, 0, count, count]), &place, &[0; 2]].concat())
}

fn deflate(content: &[u8], level: Compression) -> Result<Vec<u8>> {
    let mut encoder = DeflateEncoder::new(Vec::new(), level);
    encoder.write_all(content)?;
    Ok(encoder.finish()?)
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_python_package_has_the_version_of_the_program() {
        let line = format!("__version__ = \"{}\"", env!("CARGO_PKG_VERSION"));
        assert!(include_str!("../../../../python/muster/__init__.py").contains(&line));
    }
}
