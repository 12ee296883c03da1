# Stores the output of `content` in a file without a name, beside the place `$f` of the installed program. A process keeps
# that file open until the process `$connection` ends. Prints the path and the identity of the copy.
# shellcheck disable=SC2154,SC2094 # the caller sets the variables; one descriptor writes the copy, and the other keeps it
umask 077
new=$(nearest_folder)/.muster.$$
set -C; exec 3>"$new" 4<"$new"; set +C
rm -f "$new"
content >&3 || exit 1
exec 3>&-
[ "$(hash /proc/self/fd/4)" = "$sha" ] || { echo "the SHA-256 of the copy of the program is wrong" >&2; exit 1; }
chmod 700 /proc/self/fd/4 || exit 1
if selinuxenabled 2>/dev/null; then chcon -t bin_t /proc/self/fd/4 || :; fi
(
    cd /
    # The input of that process ends with the connection. Where it cannot be opened, the loop waits instead.
    read -r _ <"/proc/$connection/fd/0"
    while [ -d "/proc/$connection" ]; do sleep 0.2 4<&-; done
) </dev/null >/dev/null 2>&1 &
echo "/proc/$!/fd/4 $(identity /proc/self/fd/4)"
