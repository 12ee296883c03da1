# FOLDER BYTES: fetches $MUSTER_URL into FOLDER/file, unless it is larger than that. With $MUSTER_COMMIT, the file is a tar
# archive of this commit of a git repository. The caller deletes the folder, since this script may be killed.
# The URL may contain a password, so no program gets that as an argument. $MUSTER_PROTOCOLS may limit the schemes.
set -eu
umask 077
url=${MUSTER_URL:?} work=$1 room=$2
no_room=73
[ "$room" -gt 0 ] || exit $no_room

download() {
    # curl's own limit may hold only if the server names the length. A lower limit of the kernel stays in force.
    # shellcheck disable=SC3045
    ulimit -c 0
    ulimit -f $((room / 512 + 1)) 2>/dev/null || true
    code=0
    printf 'url = "%s"\n' "$(printf %s "$url" | sed 's/[\\"]/\\&/g')" |
        curl --fail --silent --show-error --location --globoff --connect-timeout 15 --speed-time 120 --max-filesize "$room" \
            --retry "${MUSTER_RETRIES:-3}" --proto "${MUSTER_PROTOCOLS:-all}" --config - --output "$work/file" || code=$?
    # These are the exit codes for the two limits. Others of curl must not be taken for those of this script.
    case $code in
    0) ;;
    63 | 153) exit $no_room ;;
    *) exit 1 ;;
    esac
}

export_commit() {
    export GIT_DIR="$work/git" GIT_TERMINAL_PROMPT=0 GIT_HTTP_LOW_SPEED_LIMIT=1 GIT_HTTP_LOW_SPEED_TIME=120
    export GIT_SSH_COMMAND="${GIT_SSH_COMMAND:-ssh -o BatchMode=yes -o ConnectTimeout=15}"
    [ -z "${MUSTER_PROTOCOLS-}" ] || export GIT_ALLOW_PROTOCOL=http:https:ssh:git
    git init --quiet --bare --template=

    public=$(printf %s "$url" | sed -E 's,^(https?://)[^/]*@,\1,')
    if [ "$public" != "$url" ]; then
        printf '%s\n' "$url" | sed -E 's,^(https?://[^/:]*)@,\1:@,' >"$work/login"
        git config --add credential.helper ''
        git config --add credential.helper "store --file='$work/login'"
    fi
    git ls-remote -- "$public" HEAD >/dev/null
    # Some servers offer only whole branches.
    git fetch --quiet --depth 1 -- "$public" "$1" 2>/dev/null ||
        git fetch --quiet -- "$public" '+refs/heads/*:refs/heads/*' '+refs/tags/*:refs/tags/*'
    git cat-file -e "$1^{commit}" 2>/dev/null || { echo "the repository has no commit $1" >&2; exit 65; }

    # The files are those of a checkout, whatever the repository or this machine says about archives and filters.
    mkdir "$GIT_DIR/info"
    echo '* -export-ignore -export-subst -filter' >"$GIT_DIR/info/attributes"
    git -c tar.umask=022 -c core.autocrlf=false archive --format=tar --output="$work/file" "$1"
    rm -rf "$GIT_DIR" "$work/login"
}

if [ -n "${MUSTER_COMMIT-}" ]; then export_commit "$MUSTER_COMMIT"; else download; fi
