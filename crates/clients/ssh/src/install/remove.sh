# Removes the agent with all that is its own, and fails if something of it stays.

# Prints the processes of the workers that agents have started. They have sessions of their own.
# With `-F`, the `grep` of BusyBox would search only the first argument of a process.
workers() {
    ls -l /proc/[0-9]*/exe 2>/dev/null | sed -n "s|.* \\(/proc/[0-9]*\\)/exe -> $program.*|\\1/cmdline|p" |
        xargs grep -ls '/run/muster/worker\.sock' /dev/null | cut -d/ -f3
}

ensure_init
case $init in
systemd)
    if [ -e "$unit_file" ]; then
        # Otherwise what the agent has started would go on.
        sed -i 's/^KillMode=.*/KillMode=mixed/' "$unit_file"
        systemctl daemon-reload; systemctl -q --no-reload disable muster-agent; stop_agent
        rm -f "$unit_file"
        systemctl daemon-reload; systemctl reset-failed muster-agent 2>/dev/null
    fi ;;
openrc)
    if [ -e "$openrc_file" ]; then
        stop_agent; rc-update -q del muster-agent default >/dev/null; rm -f "$openrc_file" /var/log/muster-agent.log
    fi ;;
none) stop_agent all ;;
esac
# The remaining watchdog of a worker ends its tasks.
for process in $(workers); do
    # A container on this host may be a node with a worker of its own.
    [ "$(readlink "/proc/$process/ns/pid")" = "$(readlink /proc/self/ns/pid)" ] || continue
    kill -KILL "$process" 2>/dev/null
done
rm -f /run/muster/worker.pid /run/muster/worker.sock /run/muster/worker.off
if grep -qs '^# muster-services: begin' /etc/hosts; then
    # Written in place, since it may be a mount point.
    others=$(sed '/^# muster-services: begin/,/^# muster-services: end/d' /etc/hosts) && printf '%s\n' "$others" >/etc/hosts
fi
# The guards of data go first, since they share folders with drop-ins that are undone next.
had_guards=false
for path in /etc/systemd/system/*.d/muster-data.conf; do
    [ -e "$path" ] || continue
    rm -f "$path" || exit 1
    rmdir "${path%/*}" 2>/dev/null
    had_guards=true
done
if $had_guards && [ "$init" = systemd ]; then systemctl daemon-reload; fi
rm -rf /run/muster-data
before_deletion || exit $?
if [ -d "$data/vpn" ] && [ -x "$program" ]; then "$program" vpn-tunnel --stop "$data/vpn" 9<&- || exit 1; fi
rm -rf "$data" "${program%/*}" /run/muster-services /run/systemd/system/*.d/muster-service.conf
rm -f /etc/needrestart/conf.d/muster-agent.conf
if [ -L /run/muster/bin/muster ]; then rm -f /run/muster/bin/muster; fi
rmdir /run/muster/bin /run/muster 2>/dev/null
# An agent that was not running has left these, with which systemd would skip each start of the unit.
for path in /etc/systemd/system/*.d/muster-service-*.conf /run/systemd/system/*.d/muster-service-*.conf; do
    [ -e "$path" ] || continue
    rm -f "$path" || exit 1
    rmdir "${path%/*}" 2>/dev/null
    if [ "$init" = systemd ]; then systemctl daemon-reload; fi
done
for path in "$data" "$program" "$unit_file" "$openrc_file"; do
    if [ -e "$path" ]; then echo "$path cannot be removed" >&2; exit 1; fi
done
if agent_runs; then echo "the agent does not end" >&2; exit 1; fi
exit 0
