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
# The rules as nftables has listed them after they were loaded.
loaded=/run/muster-baseline-rules

fail() {
    echo "$1" >&2
    exit 1
}

has_sshd() { command -v sshd >/dev/null; }

sshd_settings() {
    mkdir -p /run/sshd
    sshd -T "$@"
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

list_rules() { nft --stateless --terse list table "$table" 2>/dev/null || true; }

load_rules() { # FOLDER
    rules "$1" | nft -f - && list_rules >$loaded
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
}

try_sshd() {
    cp $trial/sshd.conf $trial/drop-in.conf
    has_sshd || { put_sshd_settings $trial; return; }
    # A running sshd does not notice this.
    rm -f $drop_in
    settings=$(sshd_settings) || return
    adapt_limits "$settings" <$trial/sshd.conf >$trial/drop-in.conf
    put_sshd_settings $trial || return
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
    if ! errors=$({ try_sshd && load_rules $trial; } 2>&1); then
        end_trial
        undo
        fail "the settings are undone: $(echo "$errors" | tr -d '\r' | head -n 1)"
    fi
    $wanted/time warn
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
    fi
    check || fail "they were undone before the confirmation arrived"
}

check() {
    [ ! -d $trial ] && cmp -s $wanted/firewall.nft $confirmed/firewall.nft && cmp -s $wanted/sshd.conf $confirmed/sshd.conf
}

verify() {
    has_sshd_settings "$1" || fail "$drop_in was changed"
    [ ! -s "$1/firewall.nft" ] || list_rules | cmp -s - $loaded || fail "the rules of the firewall were changed or removed"
}

# sshd's unit runs this, also while a trial has the lock.
if [ "${1:-}" = ports ]; then
    [ -z "$(list_rules)" ] || { echo "flush set $table ssh_ports"; elements ssh_ports "$(ssh_ports)"; } | nft -f -
    exit
fi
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
        rm -f $loaded /run/muster-baseline.lock
        ;;
    *) fail "usage: muster-baseline check|try|confirm|undo|restore|verify|ports|remove" ;;
esac
