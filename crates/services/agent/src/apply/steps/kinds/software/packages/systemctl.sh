#!/bin/sh
# Takes the place of systemctl for the scripts of packages. If they start a unit whose settings are in the file `settings`,
# it only notes the unit in `held`. The units in `exempt` start at once, and so do those that ran before. Each line of `awaited`
# has a new unit, and a path after which that unit restarts. The verb `note-escaped` only adds such lines.
set -f
folder=${0%/*}
PATH=/usr/sbin:/usr/bin:/sbin:/bin

verb='' units='' options='' starts_too=false
for word; do
    case $word in
    --user | --global | --root*) exec systemctl "$@" ;;
    --now) starts_too=true ;;
    -*) options="$options $word" ;;
    *) if [ -z "$verb" ]; then verb=$word; else units="$units ${word%.service}"; fi ;;
    esac
done

runs() { systemctl --quiet is-active -- "$1"; }

is_exempt() { sed 's/\.service$//' "$folder/exempt" | grep -qxF -e "$1"; }

# These two print the files of the packages that have the same source as the package of a unit.
# shellcheck disable=SC2016,SC2086
files_of_debs() {
    owners=$(dpkg-query --search "*/systemd/system/${1}[@.]*" | sed 's/: .*//; s/,//g')
    [ -n "$owners$DPKG_MAINTSCRIPT_PACKAGE" ] || return
    sources=$(dpkg-query --show --showformat=' ${source:Package} ' $owners $DPKG_MAINTSCRIPT_PACKAGE)
    packages=$(dpkg-query --show --showformat='${source:Package} ${binary:Package}\n' | values_of "$sources" | tr '\n' ' ')
    dpkg-query --listfiles $packages
    values_of "$packages" </var/lib/ucf/registry
}

files_of_rpms() {
    files=$(rpm --query --all --queryformat '[%{=SOURCERPM} %{FILENAMES}\n]' | grep -e ' /etc/' -e /systemd/system/)
    sources=$(printf '%s\n' "$files" | grep "/systemd/system/${1}[@.]" | cut -d ' ' -f 1 | tr '\n' ' ')
    printf '%s\n' "$files" | values_of "$sources"
}

# Prints the paths in `settings` that have the unit's name, or lie where the packages of its source have files in /etc.
settings_of() {
    stem=${1%%[@.]*}
    name=${stem#systemd-}
    name=${name%%-*}
    {
        files_of_debs "$stem"
        files_of_rpms "$stem"
    } | awk -v name="/${name%d}" -v settings="$folder/settings" '
        # In the folders that many packages share, only the file itself counts.
        function place(path, parts) {
            split(path, parts, "/")
            return parts[3] ~ /^(default|security|systemd|cron\..*|(apparmor|init|logrotate|pam|profile|rsyslog|sysctl)\.d)$/ ? path : parts[3]
        }
        /^\/etc\// { own[place($0)] = 1 }
        END { while ((getline file <settings) > 0) if ((place(file) in own) || index(file, name)) print file }'
}

# Prints the second word of each line that begins with one of these words.
values_of() { awk -v keys=" $1 " 'index(keys, " " $1 " ") { print $2 }'; }

# Notes that a unit restarts after each of the paths in the input.
await() { while IFS= read -r path; do printf '%s %s\n' "$1" "$path"; done >>"$folder/awaited"; }

case $verb in
start | restart | reload | reload-or-restart) ;;
enable)
    $starts_too || exec systemctl "$@"
    # shellcheck disable=SC2086
    systemctl $options enable $units || exit
    verb=start
    ;;
stop)
    for unit in $units; do
        if runs "$unit"; then echo "$unit" >>"$folder/exempt"; fi
    done
    exec systemctl "$@"
    ;;
note-escaped)
    for unit in $units; do
        is_exempt "$unit" || settings_of "$unit" 2>/dev/null | await "$unit"
    done
    exit
    ;;
*) exec systemctl "$@" ;;
esac

passed=''
for unit in $units; do
    if runs "$unit" || is_exempt "$unit"; then
        passed="$passed $unit"
    elif [ "$verb" != reload ]; then
        settings=$(settings_of "$unit" 2>/dev/null)
        # The following steps may need DNS.
        if [ -n "$settings" ] && [ "$unit" != systemd-resolved ]; then
            echo "$unit" >>"$folder/held"
        else
            passed="$passed $unit"
        fi
        # Any file may be a setting of a daemon that has none of its own.
        printf '%s\n' "${settings:-$(cat "$folder/last")}" | await "$unit"
    fi
done
# shellcheck disable=SC2086
[ -z "$passed" ] || exec systemctl $options "$verb" $passed
