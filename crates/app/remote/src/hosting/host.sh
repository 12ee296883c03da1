# Examines, installs and removes the controller on a host. Expects `program`, `state` and `caller`.
# shellcheck disable=SC2154
unit_file=/etc/systemd/system/muster-controller.service
link=/usr/local/bin/muster

# Runs the controller's program with root's state, whatever the account has in its environment.
muster() {
    env -i HOME=/root PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin MUSTER_DIRECT=true \
        "MUSTER_CALLER=$caller" "$program" "$@"
}

# Prints one word for each fact.
examine() {
    [ ! -d /run/systemd/system ] || echo systemd
    ! command -v ssh-keygen >/dev/null || ! command -v ssh >/dev/null || echo ssh
    [ ! -e /var/lib/muster-host/claim.json ] || echo node
    [ ! -e "$unit_file" ] || echo unit
    [ ! -e "$state/controller/backup.key" ] || echo backup-key
    [ ! -e /usr/share/zoneinfo/UTC ] || echo time-zones
    if [ -d "$state/controller/ssh" ]; then
        echo controller
    elif [ -e "$state/muster.db" ] || [ -e "$state/documents.db" ] || [ -e /root/.config/muster/store.json ]; then
        echo other-state
    fi
}

# Marks the state folder as that of a controller. The agent's program may save the transfer.
prepare() {
    (umask 077; mkdir -p "$state/controller/ssh") && (umask 022; mkdir -p "${program%/*}") || return 1
    agent=/usr/local/lib/muster/muster
    if [ ! -e "$program" ] && [ -x "$agent" ]; then ln "$agent" "$program" 2>/dev/null || :; fi
}

label_program() {
    # With SELinux, systemd would otherwise run it in its own, restricted domain.
    if selinuxenabled 2>/dev/null; then chcon -t bin_t "$program" || :; fi
    "$program" --version >/dev/null
}

# FILE MODE TEXT: whole or not at all.
put() {
    (umask 077; printf '%s\n' "$3" | cat >"$1.new") && chmod "$2" "$1.new" && sync "$1.new" && mv -f "$1.new" "$1"
}

# VERB [UNIT]: `start` or `restart`.
start() {
    [ -z "${2:-}" ] || put "$unit_file" 644 "$2" || return 1
    [ -e "$link" ] || [ -L "$link" ] || [ -e /usr/bin/muster ] || ln -s "$program" "$link"
    systemctl -q --no-reload enable muster-controller && systemctl daemon-reload || return 1
    sync "${program%/*}" "${unit_file%/*}" "${unit_file%/*}"/*.wants 2>/dev/null
    systemctl "$1" muster-controller && return 0
    echo "the controller does not start: $(journalctl -q -o cat -u muster-controller -n 20 | grep -i error | tail -n 1)" >&2
    return 1
}

stop() {
    [ ! -e "$unit_file" ] || systemctl -q disable --now muster-controller
}

# After the databases are gone. Other content of the state folder stays, such as the output of tasks.
uninstall() {
    stop || return 1
    rm -f "$unit_file"
    systemctl daemon-reload
    systemctl reset-failed muster-controller 2>/dev/null
    [ "$(readlink "$link")" != "$program" ] || rm -f "$link"
    rm -rf "${program%/*}" "$state/controller" "$state/folder-id" "$state/moving.muster-backup" || return 1
    find "$state" -depth -type d -empty -delete 2>/dev/null
    return 0
}
