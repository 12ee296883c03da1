//! Translates requests into commands of a shell, for hosts without an SFTP server. They need the tools of GNU or `BusyBox`.
//!
//! Each command prints its output and its exit code in Base64, and then a line with the id and the type of its answer.

use std::collections::HashSet;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use muster_types::Timestamp;
use muster_types::shell::quote;
use tokio::io::{AsyncBufRead, AsyncBufReadExt as _, AsyncReadExt as _};

use super::packet::{self as p, Fields, Packet, malformed};
use crate::{Entry, Result, name};

/// Starts the line on stderr by which `START` names a program that the host lacks.
pub(super) const MISSING_TOOL: &str = "muster-missing-tool=";

/// Checks the tools, defines functions, and prints the first packet of a server.
pub(super) const START: &str = r#"export LC_ALL=C
for tool in base64 dd find stat; do
  command -v $tool >/dev/null || { echo "muster-missing-tool=$tool" >&2; exit 1; }
done
has_acl() { case $(ls -dn "$1") in ??????????+*) ;; *) false ;; esac; }
are_alike() { if has_acl "$1"; then has_acl "$2"; else ! has_acl "$2"; fi; }
copy_acl() {
  test -f "$1" && { has_acl "$1" || has_acl "$2"; } || return 0
  acl=$(getfacl -cnp "$1") && echo "$acl" | setfacl --set-file=- "$2" && are_alike "$@" && return
  cp --attributes-only --preserve=mode "$1" "$2" && are_alike "$@"
}
printf '\000\000\000\005\002\000\000\000\003'
"#;
pub(super) const EXTENSIONS: [&str; 3] = [p::REPLACE, p::HARD_LINK, p::FLUSH];
const FORMAT: &str = "%f %s %u %g %Y %h %d %i";
/// For the listing of one folder.
const ANSWER_BYTES_MAX: u64 = 256 << 20;

/// A handle is the id of its request, a space, and the path.
#[derive(Default)]
pub(super) struct Translator {
    listed: HashSet<String>,
}

impl Translator {
    pub(super) fn script(&mut self, request: Vec<u8>) -> Result<Vec<u8>> {
        let (kind, id, fields) = Fields::split(Bytes::from(request).slice(4..))?;
        let (answer, command) = self.command(kind, id, fields)?;
        Ok(name::decode(&format!(
            "{{ ({command}\n); printf %3d $?; }} </dev/null 2>&1 | base64; echo :{id} {answer}\n"
        )))
    }

    /// Returns the type of the answer, and the command. Paths begin with a slash or a dot.
    fn command(&mut self, kind: u8, id: u32, mut fields: Fields) -> Result<(u8, String)> {
        let subject = fields.path()?;
        let (path, open) = (quote(&subject), quote(subject.split_once(' ').unwrap_or_default().1));
        let handle = format!("printf '{id} %s' {path}");
        Ok(match kind {
            p::STAT => (p::ATTRS, format!("stat -L -c '{FORMAT}' {path}")),
            p::LSTAT => (p::ATTRS, format!("stat -c '{FORMAT}' {path}")),
            p::FSTAT => (p::ATTRS, format!("stat -L -c '{FORMAT}' {open}")),
            p::READLINK => (p::NAME, format!("readlink -n {path}")),
            p::REALPATH => (p::NAME, format!("stat -L {path} >/dev/null && readlink -n -f {path}")),
            p::OPEN if fields.number()? == p::CREATING => {
                let umask = fields.attributes()?.0.mode.map_or("", |_| "umask 077;");
                (p::HANDLE, format!("{umask} dd of={path} status=none && {handle}"))
            }
            p::OPEN | p::OPENDIR => (p::HANDLE, format!("stat -L {path} >/dev/null && {handle}")),
            p::READDIR if self.listed.insert(subject.clone()) => (
                p::READDIR,
                format!("cd -P {open} && find . -mindepth 1 -maxdepth 1 -exec stat -c '{FORMAT} %n//' {{}} +"),
            ),
            p::READDIR | p::CLOSE => {
                self.listed.remove(&subject);
                (p::STATUS, ":".to_owned())
            }
            p::READ => {
                let (offset, length) = (fields.offset()?, fields.number()?);
                (p::DATA, format!("dd if={open} bs={length} count=1 skip={offset} iflag=skip_bytes status=none"))
            }
            p::WRITE => {
                let (offset, data) = (fields.offset()?, BASE64_STANDARD.encode(fields.text()?));
                let options = "bs=32768 oflag=seek_bytes conv=notrunc status=none";
                (p::STATUS, format!("printf %s {data} | base64 -d | dd of={open} seek={offset} {options}"))
            }
            p::SETSTAT => (p::STATUS, set_attributes(&path, &fields.attributes()?.0)),
            p::MKDIR => {
                let mode = fields.attributes()?.0.mode.map(|mode| format!("-m {mode:o}"));
                (p::STATUS, format!("mkdir {} {path}", mode.unwrap_or_default()))
            }
            p::REMOVE => (p::STATUS, format!("rm -f {path}")),
            p::RMDIR => (p::STATUS, format!("rmdir {path}")),
            p::SYMLINK => (p::STATUS, format!("ln -s -- {path} {}", quote(&fields.path()?))),
            p::EXTENDED if subject == p::FLUSH => {
                (p::STATUS, format!("sync {}", quote(fields.path()?.split_once(' ').unwrap_or_default().1)))
            }
            p::EXTENDED => {
                let program = match subject.as_str() {
                    p::REPLACE => "mv -f -T",
                    p::COPY_ACL => "copy_acl",
                    _ => "ln",
                };
                (p::STATUS, format!("{program} {} {}", quote(&fields.path()?), quote(&fields.path()?)))
            }
            _ => return Err(malformed(())),
        })
    }
}

fn set_attributes(path: &str, entry: &Entry) -> String {
    let commands = [
        entry.owner.map(|(user, group)| format!("chown {user}:{group} {path}")),
        entry.mode.map(|mode| format!("chmod {mode:o} {path}")),
        entry.modified.map(|time| format!("TZ=UTC touch -c -t {} {path}", time.strftime("%Y%m%d%H%M.%S"))),
    ];
    commands.into_iter().flatten().collect::<Vec<_>>().join(" && ")
}

/// Reads the output of one command, and returns it as a packet without its length.
pub(super) async fn receive(output: &mut (impl AsyncBufRead + Unpin)) -> Option<Bytes> {
    let (mut output, mut encoded, mut last) = (output.take(ANSWER_BYTES_MAX), Vec::new(), String::new());
    output.read_until(b':', &mut encoded).await.ok()?;
    output.read_line(&mut last).await.ok()?;
    encoded.retain(|byte| !b"\n:".contains(byte));
    let ((id, kind), printed) = (last.strip_suffix('\n')?.split_once(' ')?, BASE64_STANDARD.decode(encoded).ok()?);
    let (printed, code) = printed.split_last_chunk::<3>()?;
    let text = || name::encode(printed);
    let packet = match kind.parse().ok()? {
        p::READDIR if code != b"  0" => Packet::status(p::FAILURE, "the folder cannot be listed completely"),
        _ if code != b"  0" => match text().trim().rsplit(": ").next()? {
            "No such file or directory" | "Not a directory" => Packet::status(p::NO_SUCH_FILE, ""),
            "Permission denied" => Packet::status(p::DENIED, ""),
            reason => Packet::status(p::FAILURE, reason),
        },
        p::ATTRS => Packet::new(p::ATTRS).entry(&entry(text().trim_end())?),
        p::NAME => Packet::names(&[Entry::folder(text())]),
        p::READDIR => Packet::names(&text().split_terminator("//\n").map(entry).collect::<Option<Vec<_>>>()?),
        p::HANDLE => Packet::new(p::HANDLE).text(printed),
        p::DATA => Packet::data(printed),
        _ => Packet::status(p::OK, ""),
    };
    Some(Bytes::from(packet.finish(id.parse().ok()?)).slice(4..))
}

/// Parses `FORMAT`, which a name may follow.
fn entry(line: &str) -> Option<Entry> {
    let (numbers, name) = line.split_once(" ./").unwrap_or((line, ""));
    let [mode, size, user, group, time, names, device, inode] = numbers.split(' ').collect::<Vec<_>>()[..] else {
        return None;
    };
    let mode = u32::from_str_radix(mode, 16).ok()?;
    let kind = p::kind_of(mode)?;
    Some(Entry {
        size: size.parse().ok(),
        modified: Timestamp::from_second(time.parse().ok()?).ok(),
        mode: Some(mode & 0o7777),
        owner: user.parse().ok().zip(group.parse().ok()),
        inode: device.parse().ok().zip(inode.parse().ok()).filter(|_| names != "1" && kind == crate::Kind::File),
        ..Entry::new(name, kind)
    })
}
