#!/bin/sh
# Brings the settings of the firewall and of sshd into force, and undoes them unless they are confirmed in time.
#
#   check     succeeds if the wanted settings are the confirmed ones
#   try       brings the wanted ones into force for a minute
#   confirm   keeps them
#   undo      ends a trial
#   restore   brings the confirmed ones into force, or those of a trial
#   verify    succeeds if they are in force
#   remove    opens the firewall, and returns sshd to its other settings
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

fail() {
    echo "$1" >&2
    exit 1
}

has_sshd() { command -v sshd >/dev/null; }

sshd_settings() {
    mkdir -p /run/sshd
    sshd -T
}

ssh_ports() {
    ports=$({
        sshd_settings | sed -n 's/^port //p; s/^listenaddress .*://p'
        ! systemctl is-active --quiet ssh.socket || systemctl show --value --property=Listen ssh.socket | sed 's/ .*//; s/.*://'
    } 2>/dev/null | grep -x '[0-9][0-9]*' | sort -u | paste -sd ,)
    echo "${ports:-22}"
}

elements() { # SET ELEMENTS
    [ -z "$2" ] || echo "add element $table $1 { $2 }"
}

# One transaction replaces the table, and leaves the rules of other programs alone.
rules() { # FOLDER
    echo "table $table"
    echo "delete table $table"
    [ -s "$1/firewall.nft" ] || return 0
    cat "$1/firewall.nft"
    elements ssh_ports "$(ssh_ports)"
    elements nodes4 "$(grep -v : $wanted/nodes | grep . | sort -u | paste -sd ,)"
    elements nodes6 "$(grep : $wanted/nodes | sort -u | paste -sd ,)"
}

has_sshd_settings() { # FOLDER
    if [ -s "$1/sshd.conf" ]; then cmp -s "$1/sshd.conf" $drop_in; else [ ! -e $drop_in ]; fi
}

put_sshd_settings() { # FOLDER
    if [ -s "$1/sshd.conf" ]; then install -D -m 644 "$1/sshd.conf" $drop_in; else rm -f $drop_in; fi
}

# Sessions stay open. A reload would return before the new settings apply.
restart_sshd() { # OPTION...
    if ! has_sshd || [ "$(systemctl is-active ssh.service)" = inactive ]; then return; fi
    systemctl reset-failed ssh.service
    systemctl restart "$@" ssh.service
}

bring_into_force() { # FOLDER
    result=0
    # sshd may be waiting for the unit that runs this.
    has_sshd_settings "$1" || { put_sshd_settings "$1" && restart_sshd --no-block; } || result=1
    rules "$1" | nft -f - || result=1
    return $result
}

end_trial() {
    rm -rf $trial
    systemctl stop "$@" $timer.service 2>/dev/null || true
}

undo() {
    rm -rf $trial
    bring_into_force $confirmed
}

try_sshd() {
    has_sshd_settings $trial && return
    put_sshd_settings $trial || return
    has_sshd || return 0
    settings=$(sshd_settings) || return
    expected=$(grep -im 1 '^PasswordAuthentication ' $trial/sshd.conf | tr '[:upper:]' '[:lower:]')
    if [ -n "$expected" ] && ! echo "$settings" | grep -qx "$expected"; then
        echo "sshd ignores $drop_in: begin /etc/ssh/sshd_config with 'Include /etc/ssh/sshd_config.d/*.conf'" >&2
        return 1
    fi
    restart_sshd
}

try() {
    rules $wanted | nft --check -f - || fail "nftables refuses the rules; nothing was changed"
    end_trial
    mkdir $trial
    cp $wanted/firewall.nft $wanted/sshd.conf $trial
    # A unit of its own outlives the connection and the agent. Timers of systemd would begin anew at each reload.
    if ! systemd-run --quiet --collect --unit=$timer sh -c "sleep 60; exec $0 undo"; then
        undo
        fail "cannot start the unit that undoes the settings; nothing was changed"
    fi
    if ! errors=$({ try_sshd && rules $trial | nft -f -; } 2>&1); then
        end_trial
        undo
        fail "the settings are undone: $(echo "$errors" | tr -d '\r' | head -n 1)"
    fi
    $wanted/time warn
}

confirm() {
    if [ -d $trial ]; then
        mkdir -p $confirmed
        for name in firewall.nft sshd.conf; do
            cp $trial/$name $confirmed/$name.new
            sync $confirmed/$name.new
            mv $confirmed/$name.new $confirmed/$name
        done
        end_trial
    fi
    check || fail "they were undone before the confirmation arrived"
}

check() {
    [ ! -d $trial ] && cmp -s $wanted/firewall.nft $confirmed/firewall.nft && cmp -s $wanted/sshd.conf $confirmed/sshd.conf
}

verify() {
    has_sshd_settings "$1" || fail "$drop_in was changed"
    [ ! -s "$1/firewall.nft" ] || nft list chain "$table" input 2>/dev/null | grep -q reject || fail "the rules of the firewall are gone"
}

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
        end_trial --no-block
        bring_into_force /nonexistent
        rm -f /run/muster-baseline.lock
        ;;
    *) fail "usage: muster-baseline check|try|confirm|undo|restore|verify|remove" ;;
esac
