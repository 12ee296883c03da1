//! Copies to and from hosts and nodes have the same options, and keep the same metadata.

use muster_testkit::{PATIENCE, wait_for};

use crate::{Lab, NO_SFTP, nodes, openssh};

/// `copy` copies, `there` runs a script in the folder `$AT` of the machine.
const RULES: &str = r#"
mkdir -p app/{hollow,in}; chmod 710 app/in; echo text >app/a; ln app/a app/in/b; ln -s /etc/hostname app/link
echo odd >app/$'caf\xe9\n'; truncate -s 9M app/sparse; mkfifo app/pipe; find app ! -type l -exec touch -d 2018-05-06 {} +
list() { (cd $1; find . ! -type p \( -type l -printf '%p %l\n' -o -printf '%p %m %n %TF\n' \) | sort); }
exits 0 copy --dry-run app $AT/app; says 'copy .*app/in/b'; there '! test -e app'
exits 0 copy app $AT/app; says 'skipped: .*pipe'; says 'goes into .*/app$'
there 'test app/a -ef app/in/b && test $(stat -c %b app/sparse) -lt 1000'
copy --bwlimit 1G $AT/app back; same "$(list app)" "$(list back)"; cmp app/sparse back/sparse
exits 0 copy $AT/app back; says '4 unchanged'

# From the machine: a link as the target, an excluded first name, a pipe, and a file of the kernel.
mkdir real; ln -s real linked; touch real/extra real/pipe; there 'mkfifo app/pipe; rm app/sparse'; rm app/sparse
exits 0 copy --dry-run --delete $AT/app linked; says 'delete .*extra'; test -e real/extra
copy --delete --exclude /a $AT/app linked; same text "$(cat real/in/b)"; test ! -e real/extra -a ! -e real/a -a -f real/pipe
copy ${AT%%:*}:/proc/version version; grep -q Linux version
copy /proc/version $AT/; there 'grep -q Linux version'

# What is overwritten stays what it was.
there 'install -m 640 /dev/null real.conf; chown 4321:8765 real.conf || :; ln -s real.conf conf'
before=$(there 'stat -c "%u %g %a" real.conf'); chmod 604 version; copy version $AT/conf
same "$before" "$(there 'test -L conf && test -s real.conf && stat -c "%u %g %a" real.conf')"
copy --perms version $AT/conf; same 604 "$(there 'stat -c %a real.conf')"
exits 1 copy --delete app $AT/real.conf; exits 1 copy version $AT/app/pipe

# A time that all versions share.
mkdir built
for version in 1 2; do echo $version >built/id; touch -d 1980-01-01 built/id; copy built $AT/; copy $AT/built fetched; done
same 2 "$(cat fetched/id)"; exits 0 copy built $AT/; says '1 unchanged'

# Patterns as they are written for rsync.
there 'touch built/kept'; copy --delete --exclude '**/kept' built $AT/
exits 64 copy --delete --exclude /built/kept built $AT/; says "exclude '/kept'"; there 'test -e built/kept'
exits 0 copy --exclude built/kept $AT/built fetched; says 'does not match'
mkdir built/built; copy --delete --exclude /built/kept built $AT/; there '! test -e built/kept'

there 'touch app/extra'; touch app/shut; chmod 0 app/shut
exits 3 plain muster copy $FLAGS --delete app $AT/app; there 'test -e app/extra'
rm -f app/shut; copy --delete app $AT/app; there '! test -e app/extra && test -p app/pipe'
exits 64 copy --delete app $AT; says 'Remove .*/app'; there 'test -e conf'
copy --yes --delete app $AT; there '! test -e conf'
"#;

fn on_host(server: &str) {
    let start = r#"mkdir host; AT=h:$PWD/host FLAGS=--hosts; there() { (cd host; sh -c "$1"); }; copy() { muster copy --hosts "$@"; }"#;
    Lab::new().with_ssh(server).script(&format!("{start}{RULES}"));
}

#[test]
fn a_host_whose_shell_prints_a_greeting() {
    on_host(&format!("echo Welcome; {}", openssh("")));
}

#[test]
#[ignore = "soak long"]
fn a_host_without_sftp() {
    on_host(NO_SFTP);
}

#[test]
fn a_node() {
    let start = r#"muster exec n-1 -- mkdir /srv/at; AT=n-1:/srv/at FLAGS=; copy() { muster copy "$@"; }
        there() { muster exec n-1 --cwd /srv/at -- sh -c "$1"; }"#;
    let end = r#"muster copy n-1:/etc/hostname n-2:/etc/hostname names/; same n-2 "$(cat names/n-2/hostname)""#;
    nodes::cluster(2).script(&format!("{start}{RULES}{end}"));
}

#[test]
fn killed_copies_to_and_from_a_host_continue_within_their_file() {
    let lab = Lab::new().with_ssh(&format!("tee sent | {} | tee received", openssh("")));
    lab.write("large", 1, crate::LARGE);
    for (paths, log) in [("large h:~/large", "sent"), ("h:~/large back", "received")] {
        let copy = lab.start(&format!("copy --hosts --bwlimit 3M {paths}"));
        lab.wait_for_a_part();
        copy.kill();
        lab.script(&format!("muster copy --hosts {paths}; test $(stat -c %s ~/{log}) -lt 10000000"));
    }
    lab.shell("cmp large back");
}

#[test]
fn a_source_is_recognised_under_another_name() {
    Lab::new().with_ssh(&openssh("")).script(
        "mkdir -p www/next; echo page >www/next/index
        exits 1 muster copy --yes --delete --hosts www/next h:$PWD/www; says overlaps
        same www/next/index $(find www -type f)",
    );
}

#[test]
fn an_ordinary_user_copies_again_into_read_only_folders() {
    for server in [&openssh(""), NO_SFTP] {
        Lab::new().with_ssh(server).script(
            r#"list() { (cd $1; find . -printf '%p %y %m\n' | sort); }
            for paths in "set h:$PWD/copy" "h:$PWD/set copy"; do
              mkdir -p set/{in,gone,turned}; echo 1 | tee set/{in,gone,turned}/file >set/old; chmod -R a-w set
              plain muster copy --hosts $paths
              chmod -R u+w set; rm -r set/{gone,turned,old}; echo 22 | tee set/in/file >set/turned
              mkdir set/in/new; ln -s file set/in/link; chmod -R a-w set
              plain muster copy --hosts --delete $paths; diff -r set copy; same "$(list set)" "$(list copy)"

              # A folder that is read-only only at the target has been protected there.
              chmod u+w set/in; touch set/in/more; exits 3 plain muster copy --hosts $paths; test ! -e copy/in/more
              chmod -R u+w set copy; rm -r set copy
            done"#,
        );
    }
}

#[test]
fn a_download_for_several_hosts_obeys_the_limit_and_continues_after_a_kill() {
    let server = format!("cd $(echo \"$*\" | grep -Eow 'one|two|store'); {} | tee sent", openssh(""));
    let lab = Lab::new().with_ssh(&server);
    lab.write("large", 1, crate::LARGE);
    lab.shell("mkdir ~/{one,two,store}; mv large ~/store");
    let copy = lab.start("copy --hosts --bwlimit 1M sftp://store/~/large one,two:~/");
    let recorded = wait_for("a recorded piece", PATIENCE, || {
        lab.shell("cat $XDG_CACHE_HOME/muster/copies/*/*.length || :").parse::<usize>().ok()
    });
    copy.kill();
    assert!(recorded < crate::LARGE, "the download was not slowed down");
    lab.script(
        "muster copy --hosts sftp://store/~/large 'one,two:~/'; cd; cmp store/large one/large; cmp store/large two/large
        test $(stat -c %s store/sent) -lt 14000000",
    );
}
