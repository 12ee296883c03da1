#!/bin/sh
# Brings the settings of the firewall and of sshd into force, and undoes them unless they are confirmed in time.
#
#   check     succeeds if the wanted settings are the confirmed ones
#   try       brings the wanted ones into force for a minute
#   confirm   keeps them
#   undo      ends a trial
#   restore   brings the confirmed ones into force, or those of a trial
#   verify    succeeds if they are in force
#   ports     admits the ports that sshd has now
#   bridges   admits the networks of Docker as they come and go
#   remove    opens the firewall, and returns sshd to its other settings, but not for a restart of the unit
set -eu
PATH=$PATH:/usr/sbin:/sbin
wanted=/etc/muster/baseline
# Diskless nodes keep the agent's folder. A trial ends with a reboot.
confirmed=/var/lib/muster/access
trial=/run/muster-baseline-trial
# The first value of a setting counts, so the file must come first.
drop_in=/etc/ssh/sshd_config.d/00-muster-baseline.conf
table='inet muster_baseline'
timer=muster-baseline-undo
warning=/run/muster/warnings/baseline
# shellcheck source=/dev/null
. $wanted/host.sh

fail() {
    echo "$1" >&2
    exit 1
}

has_sshd() { command -v sshd >/dev/null; }

ssh_ports() {
    ports=$(sshd_ports | paste -sd ,)
    echo "${ports:-22}"
}

elements() { # SET ELEMENTS
    [ -z "$2" ] || echo "add element $table $1 { $2 }"
}

# The host's own bridges may also begin with `br-`.
docker_bridges() { ip -brief link show type bridge | sed -n 's/^\(br-[0-9a-f]\{12\}\) .*/"\1"/p'; }

firewall() { $wanted/rules "$1" inet muster_baseline "${2-}"; }

rules() { # FOLDER
    [ -s "$1/firewall.nft" ] || return 0
    cat "$1/firewall.nft"
    elements ssh_ports "$(ssh_ports)"
    ! grep -q 'set bridges' "$1/firewall.nft" || elements bridges "$(docker_bridges | paste -sd ,)"
    elements nodes4 "$(grep -v : $wanted/nodes | grep . | sort -u | paste -sd ,)"
    elements nodes6 "$(grep : $wanted/nodes | sort -u | paste -sd ,)"
}

load_rules() { # FOLDER
    if [ -s "$1/firewall.nft" ]; then rules "$1" | firewall load; else firewall unload; fi
}

# Copies settings of sshd. Those after the line `# Limits` must not undo stricter ones of the host.
adapt_limits() { # THE HOST'S SETTINGS
    defaults=$(sshd_settings -f /dev/null 2>/dev/null) is_limit=
    while read -r key value; do
        [ "$key $value" != '# Limits' ] || is_limit=yes
        own=$(echo "$1" | grep -i "^$key " | cut -d ' ' -f 2)
        case $is_limit,$key,$value in
            yes,PermitRootLogin,*) [ "$own" = yes ] || continue ;;
            yes,*,-*)
                kept=$(echo "$own" | tr , '\n' | grep -Evx "$(echo "${value#-}" | sed 's/[*]/.*/g; s/,/|/g')" | paste -sd ,)
                [ -z "$kept" ] || echo "$defaults" | grep -qixF "$key $own" || value=$kept
                ;;
        esac
        echo "$key $value"
    done
}

has_sshd_settings() { # FOLDER
    if [ -s "$1/drop-in.conf" ]; then cmp -s "$1/drop-in.conf" $drop_in; else [ ! -e $drop_in ]; fi
}

put_sshd_settings() { # FOLDER
    if [ -s "$1/drop-in.conf" ]; then install -D -m 644 "$1/drop-in.conf" $drop_in; else rm -f $drop_in; fi
}

named_ports() { # FOLDER...
    for folder; do
        sed -En 's/^(port[ =]+|listenaddress[ =]+([^:]*|.*\]):)([0-9]+).*/\3/Ip' "$folder/drop-in.conf" 2>/dev/null || true
    done
}

# During a trial, SELinux has to allow the former ports too.
label_ports() { # FOLDER...
    # shellcheck disable=SC2046
    selinux_require baseline $(named_ports "$@") || true
}

bring_into_force() { # FOLDER
    result=0
    # sshd may be waiting for the unit that runs this.
    has_sshd_settings "$1" || { put_sshd_settings "$1" && sshd_apply restart --no-block; } || result=1
    load_rules "$1" || result=1
    return $result
}

end_trial() {
    rm -rf $trial
    systemctl stop "$@" $timer.service 2>/dev/null || true
}

undo() {
    rm -rf $trial
    # The file may be that of the trial, or missing, while sshd has either's settings.
    echo >$drop_in 2>/dev/null || true
    bring_into_force $confirmed
    label_ports $confirmed
}

# Fails if sshd ignores the setting for passwords, and warns of other ones that it ignores.
verify_sshd() { # FOLDER
    rm -f $warning
    has_sshd || return 0
    settings=$(sshd_settings) || return
    keys=$(awk 'tolower($1) == "match" { exit } /^[A-Za-z]/ { print "^" tolower($1) " " }' "$1/drop-in.conf")
    [ -n "$keys" ] || return 0
    ignored=$(sshd_settings -f "$1/drop-in.conf" | grep "$keys" | grep -vxF "$settings" | cut -d ' ' -f 1 | sort -u | xargs)
    advice="begin /etc/ssh/sshd_config with 'Include /etc/ssh/sshd_config.d/*.conf'"
    case $ignored in
        '') ;;
        *passwordauthentication*) echo "sshd ignores $drop_in, also for passwords: $advice" >&2; return 1 ;;
        *) mkdir -p "${warning%/*}"; printf '%s\n' "sshd ignores these settings: $ignored" "$advice" >$warning ;;
    esac
}

try_sshd() {
    cp $trial/sshd.conf $trial/drop-in.conf
    has_sshd || { put_sshd_settings $trial; return; }
    # A running sshd does not notice this.
    rm -f $drop_in
    settings=$(sshd_settings) || return
    adapt_limits "$settings" <$trial/sshd.conf >$trial/drop-in.conf
    put_sshd_settings $trial || return
    verify_sshd $trial || return
    label_ports $confirmed $trial
    sshd_apply restart
}

# A socket without Ubuntu's generator keeps its own ports, and SELinux may reserve a port for other software.
warn_of_unused_ports() { # FOLDER
    has_sshd || return 0
    for port in $(named_ports "$1" | closed_ports); do
        mkdir -p "${warning%/*}"
        printf '%s\n' "sshd does not listen on port $port, but may after a reboot" "see its log, and ListenStream of its socket" >$warning
        echo "warning: $(head -n 1 $warning)"
    done
}

try() {
    rules $wanted | firewall check || fail "nftables refuses the rules; nothing was changed"
    end_trial
    mkdir $trial
    cp $wanted/firewall.nft $wanted/sshd.conf $trial
    # A unit of its own outlives the connection and the agent. Timers of systemd would begin anew at each reload.
    if ! systemd-run --quiet --collect --unit=$timer sh -c "sleep 60; exec $0 undo"; then
        undo
        fail "cannot start the unit that undoes the settings; nothing was changed"
    fi
    if ! errors=$({ try_sshd && load_rules $trial; } 2>&1); then
        end_trial
        undo
        fail "the settings are undone: $(echo "$errors" | tr -d '\r' | head -n 1)"
    fi
    $wanted/time warn
    warn_of_unused_ports $trial
    ! grep -qx 'PasswordAuthentication no' $trial/sshd.conf || cat /etc/ssh/sshd_config /etc/ssh/sshd_config.d/*.conf 2>/dev/null | awk '
        tolower($1) == "match" { block = $0 }
        block && tolower($0) ~ /^[ \t]*(password|kbdinteractive)authentication[ \t=]+yes/ && !seen[block]++ {
            print "warning: sshd still accepts passwords for `" block "`"
        }'
}

confirm() {
    if [ -d $trial ]; then
        mkdir -p $confirmed
        for name in drop-in.conf firewall.nft sshd.conf; do
            cp $trial/$name $confirmed/$name.new
            sync $confirmed/$name.new
            mv $confirmed/$name.new $confirmed/$name
        done
        end_trial
        label_ports $confirmed
    fi
    check || fail "they were undone before the confirmation arrived"
}

check() {
    [ ! -d $trial ] && cmp -s $wanted/firewall.nft $confirmed/firewall.nft && cmp -s $wanted/sshd.conf $confirmed/sshd.conf
}

verify() {
    has_sshd_settings "$1" || fail "$drop_in was changed"
    [ ! -s "$1/firewall.nft" ] || firewall verify
    # Other settings may be the repair, and are tried only on a healthy node.
    if [ -s "$1/drop-in.conf" ] && cmp -s $wanted/sshd.conf "$1/sshd.conf"; then verify_sshd "$1"; fi
    warn_of_unused_ports "$1" >/dev/null
}

# Units run these, also while a trial has the lock.
case ${1:-} in
    ports) ssh_ports | firewall fill ssh_ports; exit ;;
    bridges)
        { echo br-; ip -oneline monitor link; } | while read -r event; do
            case $event in *br-*) docker_bridges | firewall fill bridges ;; esac
        done
        exit
        ;;
esac
exec 9>/run/muster-baseline.lock
flock 9
current=$confirmed
[ ! -d $trial ] || current=$trial
case ${1:-} in
    check) check ;;
    try) try ;;
    confirm) confirm ;;
    undo) [ ! -d $trial ] || undo ;;
    restore) bring_into_force $current ;;
    verify) verify $current ;;
    remove)
        if [ "$(systemctl is-active muster-baseline)" = deactivating ] && ! unit_is_ending muster-baseline.service; then exit; fi
        end_trial --no-block
        bring_into_force /nonexistent
        label_ports
        rm -f $warning $warning-time /run/muster-baseline.lock
        ;;
    *) fail "usage: muster-baseline check|try|confirm|undo|restore|verify|ports|bridges|remove" ;;
esac
