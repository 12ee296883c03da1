# Writes what the agent starts with and starts it. Expects `bootstrap`, `unit`, `openrc`, `supervise`, and in `changed` whether the
# program is a new one.
set -eu
umask 022
lock_host
# With SELinux, systemd would otherwise run the agent in its own, restricted domain.
if selinuxenabled 2>/dev/null; then chcon -t bin_t "$program" || :; fi
"$program" --version >/dev/null || exit $?

# FILE MODE TEXT: whole or not at all, and only if it is not there yet.
put() {
    if [ -f "$1" ] && [ "$(cat "$1")" = "$3" ]; then return; fi
    (umask 077; printf '%s\n' "$3" >"$1.$$")
    chmod "$2" "$1.$$"; flush "$1.$$"; mv -f "$1.$$" "$1"
    changed=yes
}

mkdir -p "$data"; chmod 700 "$data"
if [ -n "$bootstrap" ]; then put "$data/bootstrap.json" 600 "$bootstrap"; fi
ensure_init
case $init in
systemd)
    put "$unit_file" 644 "${unit%?}"
    systemctl -q --no-reload enable muster-agent; systemctl daemon-reload ;;
openrc)
    put "$openrc_file" 755 "${openrc%?}"
    rc-update -q add muster-agent default >/dev/null ;;
none)
    put "$supervisor_file" 755 "${supervise%?}" ;;
esac
flush "$data" "${program%/*}" "${unit_file%/*}" "${unit_file%/*}"/*.wants /etc/runlevels/default
if agent_runs && { [ "$changed" = yes ] || agent_is_outdated; }; then stop_agent; fi
start_agent
