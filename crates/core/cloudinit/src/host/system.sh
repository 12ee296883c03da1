# allows_programs PATH: fails if it is on a file system with `noexec`, or would be.
allows_programs() (
    folder=$1
    until [ -e "$folder/" ]; do folder=${folder%/*}; done
    ! findmnt --noheadings --output OPTIONS --target "$folder/" | tail -n 1 | grep -qw noexec
)

# unit_is_ending UNIT: tells the stop command of a unit whether it is stopped, as opposed to restarted.
unit_is_ending() {
    systemctl list-jobs --no-legend "$1" | awk '$3 == "stop" { found = 1 } END { exit !found }'
}

# unit_end_processes UNIT: lets that command end the processes that `KillMode=process` spares.
unit_end_processes() {
    trap '' TERM
    systemctl kill "$1" 2>/dev/null || true
}

# Has a folder for each setting that was changed, with a file for each owner who needs it.
selinux_records=/var/lib/muster/selinux

# selinux_require OWNER [SETTING...]: a setting is a boolean, or a port for sshd. Those that nobody needs any more are taken back,
# unless the host had them before.
selinux_require() (
    ${has_selinux:?} || exit 0
    PATH=$PATH:/usr/sbin
    owner=$1
    shift
    for setting; do
        record=$selinux_records/$setting
        # A record that is not empty says that the change is complete.
        if grep -qrs . "$record"; then
            echo set >"$record/$owner"
        elif ! selinux_has "$setting"; then
            mkdir -p "$record" && : >"$record/$owner" && selinux_change "$setting" on && echo set >"$record/$owner" || exit
        fi
    done

    for file in "$selinux_records"/*/"$owner"; do
        [ -e "$file" ] || continue
        record=${file%/*}
        case " $* " in *" ${record##*/} "*) continue ;; esac
        if [ "$(ls "$record")" != "$owner" ]; then
            rm "$file"
        elif selinux_change "${record##*/}" off || ! selinux_has "${record##*/}"; then
            rm -r "$record"
        fi
    done
)

# A policy without the boolean does not need it.
selinux_has() {
    case $1 in
    [0-9]*) [ "$1" = 22 ] || semanage port --list | grep '^ssh_port_t ' | grep -qw "$1" ;;
    *) ! getsebool "$1" 2>/dev/null | grep -q ' off$' ;;
    esac
}

selinux_change() {
    case $1,$2 in
    [0-9]*,on) semanage port --add --type ssh_port_t --proto tcp "$1" ;;
    [0-9]*,off) semanage port --delete --type ssh_port_t --proto tcp "$1" ;;
    *) setsebool -P "$1" "$2" ;;
    esac
}
