# sshd_settings [OPTION...]: prints the effective settings, with keywords in lower case. Fails if sshd refuses them.
sshd_settings() (
    PATH=$PATH:/usr/sbin:/usr/local/sbin
    # With `Match LocalPort`, sshd needs a port. No block is for this one.
    set -- -C lport=65535 "$@"
    if ! settings=$(sshd -T "$@" 2>/dev/null); then
        command -v sshd >/dev/null || exit
        # It needs this folder, which exists only while its unit runs.
        [ -d /run/sshd ] || mkdir -m 755 /run/sshd
        settings=$(sshd -T "$@") || exit
    fi
    printf '%s\n' "$settings" | awk '{ print tolower($1) substr($0, length($1) + 1) }'
)

# sshd_settings_of USER [OPTION...]: the same for a log-in of this user from another machine. It uses the port of this
# session, or else 22, or else any on which sshd listens.
sshd_settings_of() (
    user=$1
    shift
    ports=$(sshd_settings "$@" 2>/dev/null | sed -n 's/^port //p')
    session=${SSH_CONNECTION-}
    for port in "${session##* }" 22 $ports; do
        if echo "${ports:-22}" | grep -qx "$port"; then break; fi
    done
    sshd_settings -C "user=$user,host=localhost,addr=192.0.2.1,lport=$port" "$@"
)

# sshd_key_files USER: prints the files with the user's keys, by the settings in the input.
sshd_key_files() (
    home=$(getent passwd "$1" | cut -d : -f 6)
    patterns=$(sed -n 's/^authorizedkeysfile //p')
    set +f
    # shellcheck disable=SC2046 # OpenSSH 10 takes wildcards.
    printf '%s\n' $(echo "${patterns:-.ssh/authorized_keys .ssh/authorized_keys2}" | tr ' ' '\n' |
        sed "s|%h|$home|g; s|%u|$1|g; s|%U|$(id -u "$1" 2>/dev/null)|g; s|^[^/]|$home/&|")
)

# sshd_socket: prints the socket that systemd has for sshd, or is about to have in this boot.
sshd_socket() (
    ${has_systemd:?} || exit
    # This is asked first, since the socket may start between two questions.
    systemctl is-active --quiet sockets.target && is_early=false || is_early=true
    for unit in ssh.socket sshd.socket; do
        state=$(systemctl is-active $unit) || true
        # The service listens by itself then.
        if [ "$state" = failed ] && systemctl is-active --quiet "${unit%.*}.service"; then continue; fi
        if [ "$state" != inactive ] || { $is_early && systemctl is-enabled --quiet $unit 2>/dev/null; }; then
            echo $unit
            exit
        fi
    done
    exit 1
)

socket_ports() { systemctl show --value --property=Listen "$1" | sed -n 's/.*:\([0-9]*\) .*/\1/p'; }

# closed_ports: prints those TCP ports of the input on which nothing listens.
closed_ports() {
    sort -un | while read -r port; do
        if listening=$(ss -Hlnt "sport = :$port") && [ -z "$listening" ]; then echo "$port"; fi
    done
}

# sshd_ports: prints the ports of its settings and of its socket.
sshd_ports() {
    {
        sshd_settings | sed -n 's/^port //p; s/^listenaddress .*://p'
        if socket=$(sshd_socket); then socket_ports "$socket"; fi
    } 2>/dev/null | grep -x '[0-9][0-9]*' | sort -un
}

# sshd_apply reload|restart [--no-block]: brings the settings into force, however sshd was started. Sessions stay open, and a server
# that is off stays off. Only after a restart is it certain that the next connection gets the new settings, and only a restart
# changes the ports of a socket.
sshd_apply() (
    verb=$1
    shift
    service='' state=''
    if $has_systemd; then
        for unit in ssh.service sshd.service; do
            state=$(systemctl is-active $unit) || true
            if [ "$state" != inactive ]; then service=$unit && break; fi
        done
    fi
    # With `Accept`, each connection starts a server, which reads the settings.
    socket=$(sshd_socket) && [ "$(systemctl show --value --property=Accept "$socket")" = no ] || socket=
    pid=$(cat /run/sshd.pid 2>/dev/null) && grep -qsx sshd "/proc/$pid/comm" || pid=
    [ -n "$service$socket$pid" ] || exit 0
    # Invalid settings would end a server that runs.
    if [ "$state" = active ] || [ -n "$pid" ]; then sshd_settings >/dev/null || exit; fi

    if [ -n "$socket" ] && [ "$verb" = reload ]; then
        for port in $([ -z "$service" ] || socket_ports "$socket" | closed_ports); do
            echo "sshd would move to port $port; make sure that it can be reached there, and restart $socket" >&2
            exit 1
        done
        # Some releases of sshd lose the socket when they get a signal to reload.
        [ -z "$service" ] || { systemctl reset-failed $service && systemctl try-restart "$@" $service; }
    elif [ -n "$socket" ]; then
        # On Ubuntu, a generator gives the socket its ports. It cannot start while its service runs. A unit of its own finishes
        # this even if the caller is killed.
        both="$socket ${socket%.*}.service"
        systemd-run --quiet --collect --service-type=oneshot "$@" sh -c \
            "systemctl daemon-reload; systemctl stop $both; systemctl reset-failed $both; systemctl start $socket${service:+; systemctl start $service}"
    elif [ -n "$service" ]; then
        # A server that is starting may have read the former settings.
        [ "$state" = active ] || verb=restart
        systemctl reset-failed $service
        systemctl "$verb" "$@" $service || exit
    else
        kill -HUP "$pid"
    fi
)
