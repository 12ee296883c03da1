# Prints `removes NAME`, `restarts NAME UNIT` or `downgrades NAME OLD NEW` for each installed package that the installation of the arguments
# would affect in that way. An argument is NAME or NAME=VERSION. Changes nothing.
set -f
export LC_ALL=C

# NAME: the input has the files of this package.
name_active_unit() {
    ${has_systemd:?} || return 0
    sed -n 's,.*/systemd/system/\([^/@]*\.service\)$,\1,p' | while read -r unit; do
        if systemctl is-active --quiet "$unit"; then echo "restarts $1 $unit" && break; fi
    done
}

# Fails if apt cannot install the arguments.
simulate() {
    plan=$(apt_simulate --allow-downgrades install -- "$@" 2>/dev/null) || return
    printf '%s\n' "$plan" | sed -n 's/^Remv \([^ ]*\).*/removes \1/p'
    for name in $(printf '%s\n' "$plan" | sed -n 's/^Inst \([^ ]*\) \[.*/\1/p'); do
        case " $*" in *" $name="*) continue ;; esac
        dpkg-query --listfiles "$name" | name_active_unit "$name"
    done
}

with_apt() {
    missing=
    for package; do
        name=${package%%[=/]*}
        case $package in *=*) new=${package#*=} ;; *) new='*' ;; esac
        # Only apt knows the version of a release.
        case $package in */*) old='' ;; *) old=$(package_version "$name") ;; esac
        # shellcheck disable=SC2254
        case $old in
        '') ;;
        $new) continue ;;
        *) if dpkg --compare-versions "${new%%[*?]*}" lt "$old"; then echo "downgrades $name $old $new"; fi ;;
        esac
        missing="$missing $package"
    done
    # shellcheck disable=SC2086
    if [ -z "$missing" ] || simulate $missing; then return; fi

    # One package that the lists lack must not hide the effects of the others.
    versions=$(for package in $missing; do echo "${package%%[=/]*}"; done |
        xargs apt-cache -o Dir::Cache::pkgcache= -o Dir::Cache::srcpkgcache= madison 2>/dev/null | awk '{ print $1; print $1 "=" $3 }')
    known=$(for package in $missing; do printf '%s\n' "$versions" | grep -xF -m1 -e "$package"; done)
    # shellcheck disable=SC2086
    [ -z "$known" ] || simulate $known
}

# dnf removes only packages that a new one replaces.
with_dnf() {
    missing=
    for package; do
        package=$(echo "$package" | tr '=' -)
        rpm --query --quiet -- "$package" || missing="$missing $package"
    done
    [ -n "$missing" ] || return
    # shellcheck disable=SC2086
    dnf ${dnf_settings:?} --cacheonly --assumeno --setopt=strict=False '--setopt=*.skip_if_unavailable=True' install $missing 2>/dev/null | awk '
        /^[^ ]/ || NF == 0 { section = $1; next }
        $1 == "replacing" { sub(/\.[^.]*$/, "", $2); if ($2 != name) print "removes", $2; next }
        /^ [^ ]/ { name = $1; if (NF < 3) { getline rest; $0 = $0 rest } }
        section == "Upgrading:" && /^ [^ ]/ { print "updates", name }
        section == "Downgrading:" && /^ [^ ]/ { print "downgrades", name, $3 }' |
        while read -r verb name new; do
            case "$verb $*" in
            updates*" $name="*) ;;
            updates*) rpm --query --list "$name" | name_active_unit "$name" ;;
            *) echo "$verb $name ${new:+$(rpm --query --queryformat '%{EVR}' "$name") $new}" ;;
            esac
        done
}

case ${package_manager?} in
apt-get) with_apt "$@" ;;
dnf) with_dnf "$@" ;;
esac
exit 0
