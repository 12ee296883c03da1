#!/bin/bash
# Functions for the other scripts of this folder. `sites` is the folder of the hosts.
# shellcheck disable=SC2016,SC2034,SC2154 # Hosts expand the quoted text, and the scripts share variables.

HUB=172.28.240.1
PATIENCE=90
SSH_CERTIFICATES='files: { /etc/ssh/sshd_config.d/50-lab.conf: "Include /etc/ssh/lab/*.conf\n" },
    certificates: { login: { ca: lab, type: ssh, path: /etc/ssh/lab, reload: "kill -HUP $(cat /run/sshd.pid); sleep 1" } }'

at() { # HOST SCRIPT: as root, without a network
    nsenter --target "$(cat "$sites/$1.pid")" --net --uts --mount --pid --root --wd env -i PATH=/usr/local/bin:/usr/sbin:/usr/bin sh -ec "$2"
}
ping_from() { at "$1" "ping -qc1 -W2 $2"; }
connect() { at "$1" 'umask 077; cat >/run/lab.conf; wg-quick up /run/lab.conf >/run/log 2>&1' <"$2"; }
describe() { printf '%s\n' 'cluster: lab' "ssh: { config: $sites/ssh_config }" "$@" >cluster.yaml; }
new_keys() { for name; do ssh-keygen -qt ed25519 -N '' -C "$name@laptop" -f "$name"; done; }
new_computer() { XDG_STATE_HOME=$(mktemp -d "$PWD/state.XXX"); }

log_in() { # KEY ACCOUNT HOST [COMMAND]
    ssh -nF /dev/null -i "$1" -o BatchMode=yes -o IdentitiesOnly=yes -o "UserKnownHostsFile=$sites/known_hosts" \
        "$2@203.0.113.1${3#hub}" "${4:-echo admitted}"
}

# Starts sshd again with the layout of Debian, and further settings.
usual_sshd() { # HOST [SETTING...]
    printf '%s\n' "${@:2}" | at "$1" 'cd /etc/ssh; mkdir -p sshd_config.d; chmod 700 /root; cat >>sshd_config
        sed -i -e "1i Include /etc/ssh/sshd_config.d/*.conf" -e "/^AuthorizedKeysFile/s|$| .ssh/authorized_keys|" sshd_config
        kill $(cat /run/sshd.pid); sleep 1; /usr/sbin/sshd -E /run/sshd/log'
}

# This sshd has no syslog, which would add the process to each line.
log_session() { # HOST CERTIFICATE: of the newest session of root
    local line
    line=$(at "$1" "grep 'Accepted.* ID $2' /run/sshd/log | tail -n 1")
    echo "Jan  1 00:00:00 $1 sshd[$(at "$1" 'pgrep -nf "^sshd: root@notty"')]: $line" | at "$1" 'cat >/var/log/auth.log'
}

# Starts a controller until the script ends, and sets `url`.
serve() {
    muster serve --jsonl --listen 127.0.0.1:7443 >controller.log 2>&1 &
    # shellcheck disable=SC2064
    trap "kill $!" EXIT
    url=https://127.0.0.1:7443
    eventually CERTIFICATE curl -sk $url/api/v1/ca
}
status_with() { curl -sko /dev/null -w '%{http_code}' -H "Authorization: Bearer $1" "$url/api/v1/clusters"; }
new_token() { muster operator add "$@" --role operate --json | jq -r .token; }
