//! Runs the shell functions for sshd, packages and SELinux.

use muster_cloudinit::host::script;

fn run(commands: &str) -> String {
    let output = std::process::Command::new("sh").args(["-euc", &script(commands)]).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn keywords_of_sshd_get_lower_case_and_values_keep_theirs() {
    let sshd = r"sshd() { printf 'Port 22\nListenAddress [::1]:2222\nAllowUsers Eva\n'; }";
    assert_eq!(run(&format!("{sshd}; sshd_settings | tail -n 1")), "allowusers Eva\n");
    assert_eq!(run(&format!("{sshd}; has_systemd=false; sshd_ports")), "22\n2222\n");
}

/// What `sshd_apply` does while the service listens on port 22.
fn applied(verb: &str, socket_state: &str, socket_port: u16) -> String {
    run(&format!(
        r#"has_systemd=true
        sshd() {{ :; }}
        ss() {{ [ "$2" != 'sport = :22' ] || echo LISTEN; }}
        systemctl() {{
            case $* in
            'is-active ssh.socket') echo {socket_state} ;;
            'is-active ssh.service') echo active ;;
            'is-active sshd.socket') echo inactive ;;
            *Accept*) echo no ;;
            *Listen*) echo '[::]:{socket_port} (Stream)' ;;
            is-* | reset-failed*) ;;
            *) echo "$*" ;;
            esac
        }}
        sshd_apply {verb} || echo refused"#
    ))
}

#[test]
fn sshd_keeps_its_port_at_a_reload_and_beside_a_failed_socket() {
    assert_eq!(applied("reload", "active", 22), "try-restart ssh.service\n");
    assert_eq!(applied("reload", "active", 2222), "refused\n");
    assert_eq!(applied("restart", "failed", 2222), "restart ssh.service\n");
}

#[test]
fn a_socket_is_found_that_starts_just_after_it_was_asked_for() {
    let found = run(r#"has_systemd=true started=$(mktemp)
        systemctl() {
            case $* in
            is-active*.socket) echo inactive | tee "$started" ;;
            *sockets.target) test -s "$started" ;;
            esac
        }
        sshd_socket
        rm "$started""#);
    assert_eq!(found, "ssh.socket\n");
}

#[test]
fn a_package_has_its_version_after_an_interrupted_installation() {
    let versions = run(r#"export DPKG_ADMINDIR=$(mktemp -d)
        for state in unpacked config-files; do
            printf 'Package: a\nStatus: install ok %s\nVersion: 7\nArchitecture: all\n' $state >"$DPKG_ADMINDIR/status"
            package_version a || echo none
        done
        rm -r "$DPKG_ADMINDIR""#);
    assert_eq!(versions, "7\nnone\n");
}

#[test]
fn files_with_keys_have_tokens_and_wildcards() {
    let found = run("set -f; echo 'authorizedkeysfile .ssh/%u.%U /dev/nul?' | sshd_key_files root");
    assert_eq!(found, "/root/.ssh/root.0\n/dev/null\n");
}

#[test]
fn selinux_gets_back_only_what_was_changed_when_its_last_user_leaves() {
    let calls = run(r#"has_selinux=true selinux_records=$(mktemp -d)
        getsebool() { if [ "$1" = own ]; then echo "$1 --> on"; else echo "$1 --> off"; fi; }
        setsebool() { echo "$2 $3"; }
        semanage() { case $2 in --list) echo 'ssh_port_t tcp 2200, 22' ;; *) echo "$2 $7" ;; esac; }
        selinux_require a own homes 22 2050
        selinux_require b homes
        selinux_require a
        echo 'a has left'
        selinux_require b
        rmdir "$selinux_records""#);
    assert_eq!(calls, "homes on\n--add 2050\n--delete 2050\na has left\nhomes off\n");
}
