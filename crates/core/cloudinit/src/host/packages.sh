# package_command: prints the command that changes packages without questions, and without restarting other services.
package_command() {
    case ${package_manager?} in
    apt-get) echo "env ${apt_environment:?} apt-get ${apt_settings:?} ${apt_options:?}" ;;
    dnf | yum) echo "$package_manager ${dnf_settings:?} ${dnf_options:?}" ;;
    *) echo 'this system has neither apt nor dnf' >&2 && return 1 ;;
    esac
}

# apt_simulate ARGUMENT...: prints what apt-get would do. Without its caches, apt writes no file.
apt_simulate() {
    # shellcheck disable=SC2086
    LC_ALL=C apt-get ${apt_settings:?} --simulate --quiet -o Dir::Cache::pkgcache= -o Dir::Cache::srcpkgcache= -o Dir::Log::Planner= "$@"
}

# packages_refresh: fetches the lists of apt, which does not wait for their lock. dnf fetches its own when it needs them.
packages_refresh() (
    [ "$package_manager" = apt-get ] || exit 0
    for _ in $(seq 300); do
        errors=$(LC_ALL=C $(package_command) --option APT::Update::Error-Mode=any update 2>&1 >/dev/null) && exit
        case $errors in *'Could not get lock'*) sleep 2 ;; *) break ;; esac
    done
    echo "$errors" >&2
    exit 1
)

# packages_install NAME...: installs them, or these files, without what they only recommend.
packages_install() (
    command=$(package_command) || exit
    [ "$package_manager" = apt-get ] && option=--no-install-recommends || option=--setopt=install_weak_deps=False
    $command "$option" install "$@"
)

# package_version NAME: prints the installed version, also after an interrupted installation, and fails if there is none.
package_version() {
    if [ "$package_manager" = apt-get ]; then
        dpkg-query -W -f '${db:Status-Status} ${Version}\n' "$1" | sed '/^not-installed /d; /^config-files /d; s/.* //' | grep .
    else
        rpm --query --quiet --whatprovides "$1" && rpm --query --queryformat '%{VERSION}\n' --whatprovides "$1"
    fi 2>/dev/null
}

# package_candidate NAME: prints the version that would be installed, by the lists that the host has.
package_candidate() {
    if [ "$package_manager" = apt-get ]; then
        LC_ALL=C apt-cache policy "$1" | sed -n 's/^ *Candidate: \([0-9]\)/\1/p'
    else
        dnf --quiet --cacheonly repoquery --latest-limit 1 --queryformat '%{version}\n' "$1"
    fi 2>/dev/null | grep -m 1 .
}

# package_update NAME: prints the version that an update of all packages would bring, if any.
package_update() (
    if [ "$package_manager" = apt-get ]; then
        pending=$(apt_simulate --with-new-pkgs upgrade) || exit
        echo "$pending" | sed -n "s/^Inst $1 [^(]*(\([^ ]*\).*/\1/p"
    else
        dnf --quiet repoquery --upgrades --latest-limit 1 --queryformat '%{version}' "$1"
    fi
)

# package_has_file NAME PATH: succeeds if this configuration file is as the package has brought it.
package_has_file() {
    if [ "$package_manager" = apt-get ]; then
        dpkg-query -W -f '${Conffiles}' "$1" | grep -qF "$2 $(md5sum <"$2" | cut -d ' ' -f 1)"
    else
        rpm --query --dump --file "$2" | grep -q "^$2 .* $(sha256sum <"$2" | cut -d ' ' -f 1) "
    fi 2>/dev/null
}
