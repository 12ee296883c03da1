#!/bin/sh
# An OCF resource agent for the program `listen`.
pid_file=/run/model-resource.pid

is_running() {
    [ -e "$pid_file" ] && [ -e "/proc/$(cat "$pid_file")/exe" ]
}

case $1 in
    start) is_running || /opt/listen model-movable-resource "${OCF_RESKEY_port:-7130}" "$pid_file" >/dev/null 2>&1 ;;
    stop)
        if is_running; then kill "$(cat "$pid_file")"; fi
        while is_running; do sleep 0.1; done
        rm -f "$pid_file"
        ;;
    monitor) is_running || exit 7 ;;
    *) exit 3 ;;
esac
