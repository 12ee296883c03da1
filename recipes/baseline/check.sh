#!/bin/sh
# Says who gains and who loses access through the firewall and sshd.
# The former settings always return after a failure, or a lockout would last.
[ "$MUSTER_REASON" != revert ] || exit 0
old=$MUSTER_OLD/files/etc/muster/baseline
new=$MUSTER_NEW/files/etc/muster/baseline
drop_in=/etc/ssh/sshd_config.d/00-muster-baseline.conf
work=$(mktemp -d "$MUSTER_NEW/work.XXXXXX")
admins='' provider='' public_ports=''
# shellcheck source=/dev/null
. "$new/settings"
# shellcheck source=/dev/null
. "$new/host.sh"
export LC_ALL=C
set -f

# grants FILE: lines of a port, `ssh` or `all`, and of a source that may reach it.
grants() {
    awk '/@nodes4 accept/ { is_own = 1 }
        !is_own || $NF != "accept" || /@nodes|sport/ || !/saddr|dport/ { next }
        { source = $2 == "saddr" ? $3 : "everybody" }
        !sub(/.* dport /, "") { print "all", source; next }
        { gsub(/[{},]|accept/, ""); sub(/@ssh_ports/, "ssh"); for (at = 1; at <= NF; at++) print $at, source }' "$1" | sort -u
}

# The lines of `firewall_rules`.
extra_rules() { sed -n '/iif lo accept/,/@nodes4 accept/p' "$1"; }

is_in_use() {
    case $1 in all | ssh) return ;; esac
    ss -Hlntu "sport = :$1" | awk '$5 !~ /^(127\.|\[::1\])/ { found = 1 } END { exit !found }'
}

# beyond GRANTS OTHERS: those grants for ports in use that the others do not include.
beyond() {
    while read -r port source; do
        grep -qxF -e "$port $source" -e "$port everybody" -e "all $source" "$2" || ! is_in_use "$port" || echo "$port $source"
    done <"$1"
}

describe() {
    case $1 in all) echo "all ports" ;; ssh) echo sshd ;; *) echo "port $1" ;; esac
}

defeats_admin_from() { grants "$1" | grep -qx '22 everybody' && ! grants "$1" | grep -qx 'ssh everybody'; }

check_firewall() {
    grants "$new/firewall.nft" >"$work/new"
    # For a machine that Muster has just created, `opens_access` of the recipe has asked in the plan.
    if { [ "$MUSTER_REASON" = change ] || [ "$provider" = ssh ]; } && defeats_admin_from "$new/firewall.nft" &&
        ! { [ -s "$old/firewall.nft" ] && defeats_admin_from "$old/firewall.nft"; }; then
        echo "opens_access: everybody reaches port 22 in spite of \`admin_from\`, since the group or a recipe declares it; \`port_sources\` limits it"
    fi
    [ -s "$old/firewall.nft" ] || return 0
    [ -s "$new/firewall.nft" ] || { echo "opens_access: everybody gains access to all ports"; return; }

    grants "$old/firewall.nft" >"$work/old"
    beyond "$work/new" "$work/old" | while read -r port source; do
        echo "opens_access: $source gains access to $(describe "$port")"
    done
    beyond "$work/old" "$work/new" | while read -r port source; do
        rest=$(sed -n "s/^\($port\|all\) //p" "$work/new" | sort -u | xargs)
        echo "interrupts_work: $source loses access to $(describe "$port"), which stays open to the nodes${rest:+ and to $rest}"
    done
    if [ "$(extra_rules "$old/firewall.nft")" != "$(extra_rules "$new/firewall.nft")" ]; then
        echo "opens_access: \`firewall_rules\` change, which may open or close any port"
    fi
}

# Prints the host's configuration of sshd with the new settings in the place of the present ones.
next_config() {
    echo "Include $work/drop-in"
    while IFS= read -r line || [ -n "$line" ]; do
        case $line in
            [Ii]nclude*'sshd_config.d/*.conf')
                find /etc/ssh/sshd_config.d -name '*.conf' ! -path $drop_in | sort | sed 's/^/Include /' ;;
            *) printf '%s\n' "$line" ;;
        esac
    done </etc/ssh/sshd_config
}

values() { echo "$settings" | sed -n "s/^$1 //p"; }

# matches NAMES PATTERNS
matches() {
    for pattern in $2; do
        # shellcheck disable=SC2254 # It is a pattern.
        for name in $1; do case $name in ${pattern%%@*}) return ;; esac; done
    done
    return 1
}

has_key() {
    home=$(getent passwd "$1" | cut -d : -f 6)
    for file in $(echo "$settings" | sshd_key_files "$1"); do
        # This run may bring the key.
        if [ "$file" = "$home/.ssh/authorized_keys" ] && matches "$1" "$admins"; then return; fi
        if timeout 5 grep -qs '^[[:space:]]*[^#[:space:]]' "$file"; then return; fi
    done
    [ "$(values authorizedkeyscommand) $(values trustedusercakeys)" != 'none none' ]
}

# logins CONFIG USER...: lines of `key` or `password`, and a user whom sshd admits with it.
logins() {
    config=$1
    shift
    for user; do
        settings=$(sshd_settings_of "$user" -f "$config" 2>/dev/null)
        groups=$(id -Gn "$user" 2>/dev/null) || groups=$user
        if matches "$user" "$(values denyusers | grep -v @)" || matches "$groups" "$(values denygroups)"; then continue; fi
        matches "$user" "$(values allowusers | grep . || echo '*')" || continue
        matches "$groups" "$(values allowgroups | grep . || echo '*')" || continue
        limit=yes
        [ "$user" != root ] || limit=$(values permitrootlogin)
        case $limit in no | forced-commands-only) continue ;; esac

        if [ "$(values pubkeyauthentication)" = yes ] && has_key "$user"; then echo "key $user"; fi
        if [ "$limit" = yes ] && values '\(password\|kbdinteractive\)authentication' | grep -qx yes &&
            getent shadow "$user" | grep -q '^[^:]*:[^!*]'; then echo "password $user"; fi
    done
}

accepts_passwords() { sshd_settings -f "$1" | grep -qE '^(password|kbdinteractive)authentication yes'; }
limits_by_address() { sshd_settings -f "$1" | grep -E '^(allow|deny)users .*@' | sort | paste -sd , -; }

# report TEXT METHOD LOGINS OTHERS: names the users who have this method only among the first log-ins.
report() {
    users=$(grep -vxFf "$4" "$3" | sed -n "s/^$2 //p" | xargs)
    [ -z "$users" ] || echo "$1 with a $2: $users"
}

# shellcheck disable=SC2086 # Lists of names.
check_sshd() {
    sshd_settings >/dev/null 2>&1 || return 0
    sed '/^# Limits$/,$d' "$new/sshd.conf" >"$work/drop-in"
    next_config >"$work/config"
    if ! errors=$(sshd_settings -f "$work/config" 2>&1 >/dev/null); then
        echo "warning: sshd rejects the new settings as the node is now: $(echo "$errors" | tr -d '\r' | sed "s|$work/||; q")"
        return
    fi

    admitted=$(logins "$work/config" $admins)
    for admin in $admins; do
        echo "$admitted" | grep -qxF "key $admin" || echo "warning: sshd does not admit the administrator $admin; see its AllowUsers, AllowGroups and AuthorizedKeysFile"
    done
    ! cmp -s "$old/sshd.conf" "$new/sshd.conf" || return 0

    # The plan could not ask a new machine.
    loss=interrupts_work gain=opens_access
    [ "$MUSTER_REASON" = change ] || [ "$provider" = ssh ] || loss=warning gain=warning
    accounts=$(awk -F : '$7 !~ /\/(nologin|false|sync)$/ { print $1 }' /etc/passwd)
    logins /etc/ssh/sshd_config $accounts >"$work/old"
    logins "$work/config" $accounts >"$work/new"
    report "$loss: no more log-in" key "$work/old" "$work/new"
    report "$gain: new log-in" key "$work/new" "$work/old"
    report "$gain: new log-in" password "$work/new" "$work/old"
    before=$(limits_by_address /etc/ssh/sshd_config)
    after=$(limits_by_address "$work/config")
    [ "$before" = "$after" ] || echo "$loss: the limits by address change from ${before:-none} to ${after:-none}"
    # If passwords end altogether, losses.sh names those who need them.
    if accepts_passwords "$work/config"; then
        report "$loss: no more log-in" password "$work/old" "$work/new"
        accepts_passwords /etc/ssh/sshd_config || echo "$gain: sshd accepts passwords"
    fi
}

check_host() {
    if [ -n "${host_firewall?}" ] && [ -n "$public_ports" ]; then
        echo "warning: the rules of $host_firewall apply too; other machines reach these ports only if it admits them: $public_ports"
    fi
    if ${has_selinux:?} && grep -qi '^port ' "$new/sshd.conf"; then echo "warning: SELinux is told to allow the ports of sshd"; fi
}

check_updates() {
    own=/etc/dnf/automatic.conf
    [ -e $own ] && [ -e "$new/automatic.conf" ] && ! cmp -s "$new/automatic.conf" /etc/muster/baseline/automatic.conf || return 0
    if systemctl is-enabled --quiet dnf-automatic-install.timer 2>/dev/null; then
        echo "warning: the host's dnf-automatic-install.timer installs updates, whatever \`security_updates\` and \`manual_updates\` say"
    fi

    grep -qiE '^apply_updates\s*=\s*(yes|true|on|1)' $own || return 0
    if grep -q ^apply_updates "$new/automatic.conf"; then
        echo "warning: dnf-automatic installs only security updates, and does not reboot; the other settings in $own still apply"
    else
        echo "warning: the host's own settings in $own let dnf-automatic install updates; set \`apply_updates = no\` there to end that"
    fi
}

check_time() {
    file=/etc/chrony/conf.d/muster.conf
    grep -qs ^authselectmode "$MUSTER_NEW/files$file" && ! grep -qs ^authselectmode $file || return 0
    effect="chrony also follows the cluster's sources of time, which are not authenticated"
    if grep -rqsiE '^\s*authselectmode\s+(require|prefer|mix)' /etc/chrony /etc/chrony.conf; then
        echo "opens_access: $effect, in spite of the host's \`authselectmode\`"
    elif grep -rqsiE '^\s*(server|pool)\s.*\snts\b' /etc/chrony /etc/chrony.conf; then
        echo "warning: $effect, if they disagree with its servers with NTS"
    fi
}

check_time
check_updates
# Most changes are those of the list of nodes.
grep -qE '^/etc/muster/baseline/(firewall.nft|sshd.conf|settings)$' "$MUSTER_CHANGED" || exit 0
check_firewall
check_sshd
check_host
