# Prints the name of each package that would be removed with the package $1, and that name itself. Changes nothing.
export LC_ALL=C
if [ "${package_manager?}" = apt-get ]; then
    [ "$(dpkg-query -W -f '${db:Status-Status}' "$1" 2>/dev/null)" = installed ] || exit 0
    apt_simulate remove -- "$1" | sed -n 's/^Remv \([^ ]*\).*/\1/p'
elif rpm --query --quiet -- "$1"; then
    # shellcheck disable=SC2086
    "$package_manager" ${dnf_settings:?} --assumeno '--disablerepo=*' remove "$1" 2>/dev/null |
        awk '/^[^ ]/ || NF == 0 { section = $1; next } section ~ /^Removing/ && /^ [^ ]/ { print $1 }'
fi
exit 0
