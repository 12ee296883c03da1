# PATH: prints an archive of a file or folder, and the archive's SHA-256 on standard error.
case $1 in
'~') set -- "$HOME" ;;
'~/'*) set -- "$HOME/${1#'~/'}" ;;
esac
fail() { echo "$1" >&2; exit 1; }
[ -e "$1" ] || fail "$1: no such file or folder"
command -v tar >/dev/null || fail 'the program `tar` is missing: install it there'
path=$(readlink -f "$1") || exit 1
[ "$path" != / ] || fail "name the folders below / that are to be copied"

trap 'exit 1' TERM
pack() {
    # GNU tar has the code 1 for files that grew while they were read, such as logs.
    tar -cf - -C "${path%/*}/" "./${path##*/}" || { [ $? = 1 ] && tar --version 2>/dev/null | grep -q GNU; } || kill $$
}
if command -v sha256sum >/dev/null && [ -e /dev/fd/1 ]; then
    # `tee` can open a pipe of this shell, but not a socket of sshd.
    { pack | tee /dev/fd/3 | sha256sum >&2; } 3>&1 | cat
else
    pack
fi
exit $?
