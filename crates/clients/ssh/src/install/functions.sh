# Starts, finds and ends the agent by whatever the host has for services. Begins each script about agents.
program=/usr/local/lib/muster/muster
data=/var/lib/muster
unit_file=/etc/systemd/system/muster-agent.service
openrc_file=/etc/init.d/muster-agent
supervisor_file=/usr/local/lib/muster/supervise
supervisor_pid=/run/muster-agent.pid

ensure_init() {
    if [ -d /run/systemd/system ]; then init=systemd
    elif [ -e /run/openrc/softlevel ]; then init=openrc
    else init=none; fi
}

# PATH...: makes files and the entries of folders outlast a power failure. Some file systems cannot do that.
flush() { sync "$@" 2>/dev/null || :; }

# Called by the removal when the agent has stopped, and its program and data still exist. Scripts may redefine it.
before_deletion() { :; }

# Waits for other scripts that change the host: those of a killed command run to their end. The lock is on a folder that only
# root can open, so that no file is left.
lock_host() {
    if [ -d /root ] && command -v flock >/dev/null 2>&1; then exec 9</root; flock 9 || :; fi
}

# Whether an agent runs from a program that has been replaced since, as after an interrupted or failed update.
agent_is_outdated() {
    ls -l /proc/[0-9]*/exe 2>/dev/null |
        sed -n "s|-> $data/upgrade/former.*|-> $program (deleted)|; s|.* \\(/proc/[0-9]*\\)/exe -> $program (deleted)\$|\\1/cmdline|p" |
        xargs grep -qs machine-agent /dev/null
}

# Prints the process that starts the agent again on hosts without services, if it runs.
supervisor() {
    [ -e "$supervisor_pid" ] || return 0
    read -r process <"$supervisor_pid" || return 0
    case $(tr '\0' ' ' 2>/dev/null <"/proc/$process/cmdline") in
    *"$supervisor_file"*) echo "$process" ;;
    esac
}

agent_runs() {
    case $init in
    systemd) systemctl -q is-active muster-agent ;;
    openrc) rc-service -q muster-agent status >/dev/null 2>&1 ;;
    none) [ -n "$(supervisor)" ] ;;
    esac
}

start_agent() {
    if agent_runs; then return; fi
    case $init in
    systemd) systemctl start muster-agent ;;
    openrc) rc-service -q muster-agent start >/dev/null 9<&- ;;
    none)
        setsid "$supervisor_file" </dev/null >>"$data/agent.log" 2>&1 9<&- &
        tries=0
        until [ -n "$(supervisor)" ] || [ $tries -gt 1200 ]; do tries=$((tries + 1)); sleep 0.05; done ;;
    esac
}

# Ends the agent, and with `all` whatever it has started and left to itself.
stop_agent() {
    case $init in
    systemd) systemctl stop muster-agent ;;
    openrc) rc-service -q muster-agent stop >/dev/null ;;
    none)
        process=$(supervisor)
        if [ -n "$process" ]; then
            kill "$process"
            tries=0
            while [ -n "$(supervisor)" ] && [ $tries -lt 600 ]; do
                tries=$((tries + 1)); sleep 0.05
                # The agent hangs. It is in the supervisor's process group.
                if [ $tries = 100 ]; then kill -KILL "-$process" || :; fi
            done
            if [ "${1:-}" = all ] && command -v pkill >/dev/null 2>&1; then pkill -KILL -s "$process" || :; fi
        fi
        rm -f "$supervisor_pid" ;;
    esac
}
