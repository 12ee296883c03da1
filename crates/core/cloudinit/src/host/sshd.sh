# sshd_settings [OPTION...]: prints the effective settings, with keywords in lower case. Fails if sshd refuses them.
sshd_settings() (
    PATH=$PATH:/usr/sbin:/usr/local/sbin
    if ! settings=$(sshd -T "$@" 2>/dev/null); then
        command -v sshd >/dev/null || exit
        # It needs this folder, which exists only while its unit runs.
        [ -d /run/sshd ] || mkdir -m 755 /run/sshd
        settings=$(sshd -T "$@") || exit
    fi
    printf '%s\n' "$settings" | awk '{ print tolower($1) substr($0, length($1) + 1) }'
)

# sshd_settings_of USER [OPTION...]: the same for a log-in of this user from another machine.
sshd_settings_of() (
    user=$1
    shift
    sshd_settings -C "user=$user,host=localhost,addr=192.0.2.1" "$@"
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
    for unit in ssh.socket sshd.socket; do
        if [ "$(systemctl is-active $unit)" != inactive ] ||
            { systemctl is-enabled --quiet $unit 2>/dev/null && ! systemctl is-active --quiet sockets.target; }; then
            echo $unit
            exit
        fi
    done
    exit 1
)

# sshd_ports: prints the ports of its settings and of its socket.
sshd_ports() {
    {
        sshd_settings | sed -n 's/^port //p; s/^listenaddress .*://p'
        if socket=$(sshd_socket); then systemctl show --value --property=Listen "$socket" | sed 's/ .*//; s/.*://'; fi
    } 2>/dev/null | grep -x '[0-9][0-9]*' | sort -un
}

# sshd_apply reload|restart [--no-block]: brings the settings into force, however sshd was started. Sessions stay open, and a server
# that is off stays off. Only after a restart is it certain that the next connection gets the new settings.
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

    if [ -n "$socket" ]; then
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
