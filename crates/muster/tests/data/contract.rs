//! What every storage system must do, with two independent servers for each protocol.

use muster_testkit::storage::{SECRET_KEY, StorageServer, rclone};

use crate::systems::{exercise, with_netrc};
use crate::{Lab, openssh};

const RULES: &str = r#"
muster data mkdir $URL
mkdir -p set/{hollow,turn/deep,moved}; echo one >set/flip; echo deep >set/turn/deep/file; echo kept >set/moved/file
muster copy set $URL/set; muster copy $URL/set first; diff -r set first

# A file and a folder change places only with --delete, and what is skipped stays.
rm -r set/flip set/turn; mkdir set/flip; echo in >set/flip/in; echo flat >set/turn; mv set/moved .; ln -s ../moved set/
exits 1 muster copy set $URL/set; same one "$(muster data cat $URL/set/flip)"
exits 0 muster copy --delete set $URL/set; says 'skipped: .*moved'
muster copy $URL/set second; diff -r set second

# New content of the same size and time is written.
for text in aa bb; do
  echo $text >state; touch -d 2019-03-04 state; muster copy state $URL/state; muster copy $URL/state got; cmp state got
done
exits 0 muster copy --ignore-times state $URL/state; says 'copied 1 file'

# Nothing is deleted after an error, by a copy into itself, or without a question.
mkdir other; touch other/{open,shut}; chmod 0 other/shut
exits 3 plain muster copy --delete other $URL/set; says shut
exits 64 muster copy --delete $URL/set/flip $URL/set --yes
exits 64 muster copy $URL/set $URL/set/flip/copy
exits 64 muster copy --delete set $URL; says 'Remove .*/set'
exits 64 muster copy first/moved second/moved $URL/; says 'same target'
if muster data rm $URL/state/; then false; fi
same 'in bb' "$(muster data cat $URL/set/flip/in) $(muster data cat $URL/state)"

muster copy --exclude '*t' got state $URL/named/; exits 1 muster data ls $URL/named/got
truncate -s 9M sparse; muster copy sparse $URL/; muster copy $URL/sparse holes; cmp sparse holes
test "$(stat -c %b holes)" -lt 1000
muster data rm -r --yes $URL
"#;

fn holds(lab: &Lab, url: &str) {
    exercise(lab, url);
    lab.script(&format!("URL={url}-rules\n{RULES}"));
}

#[test]
fn s3_of_swift() {
    let server = StorageServer::swift();
    holds(&Lab::new(), &server.s3_url("lab"));
    assert_eq!(server.open_uploads(), 0);
}

#[test]
#[ignore = "soak data"]
fn s3_of_minio() {
    let server = StorageServer::minio(&format!("127.0.0.1:{}", muster_testkit::free_port()), &std::env::temp_dir());
    holds(&Lab::new(), &server.s3_url("lab"));
    assert_eq!(server.open_uploads(), 0);
}

pub(crate) fn with_swift(server: &StorageServer) -> Lab {
    let url = format!("http://{}/v1/AUTH_lab", server.address);
    Lab::of(Lab::new().sandbox.with_variable("OS_STORAGE_URL", url).with_variable("OS_AUTH_TOKEN", SECRET_KEY.into()))
}

#[test]
fn swift() {
    let server = StorageServer::swift();
    let lab = with_swift(&server);
    holds(&lab, "swift://lab");
    assert_eq!(lab.shell("muster data ls swift://lab_segments"), "");
}

#[test]
fn sftp_of_openssh_without_extensions_and_times() {
    holds(&Lab::new().with_ssh(&openssh("-P posix-rename,copy-data,setstat,fsetstat")), "sftp://server/~/lab");
}

#[test]
fn sftp_of_openssh() {
    holds(&Lab::new().with_ssh(&openssh("")), "sftp://server/~/lab");
}

#[test]
fn sftp_of_rclone() {
    let server = format!("{} serve sftp --stdio .", rclone().display());
    holds(&Lab::new().with_ssh(&server), "sftp://rclone/lab");
}

#[test]
fn webdav_of_rclone() {
    let server = StorageServer::web("webdav");
    holds(&with_netrc(), &format!("dav://{}/top/lab", server.address));
}

#[test]
fn webdav_of_apache_with_digest_authentication() {
    let server = StorageServer::apache();
    let lab = with_netrc();
    holds(&lab, &format!("dav://{}/lab", server.address));
    lab.shell(&format!(
        "muster copy sparse dav://{}/redirected/; cmp sparse {}/redirected/sparse",
        server.address,
        server.data().display()
    ));
}
