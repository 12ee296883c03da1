#!/bin/sh
# Takes the place of systemctl for the scripts of packages. It notes the units that they start in the file `held`, and passes
# everything else on. The units in the file `exempt` start at once, and so do those that ran before.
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
*) exec systemctl "$@" ;;
esac

passed=''
for unit in $units; do
    if runs "$unit" || is_exempt "$unit"; then
        passed="$passed $unit"
    elif [ "$verb" != reload ]; then
        echo "$unit" >>"$folder/held"
    fi
done
# shellcheck disable=SC2086
[ -z "$passed" ] || exec systemctl $options "$verb" $passed
