# FOLDER NAME SOURCE: unpacks an archive from standard input into FOLDER. The copy gets NAME there, or keeps its name if that is empty.
# Prints the KiB that have arrived each second, and `done` at the end.
set -eu
folder=$1 name=$2 source=$3
case $folder in
'~') folder=$HOME ;;
'~/'*) folder=$HOME/${folder#'~/'} ;;
'~'*) echo "$folder: write the whole path of another user's home" >&2; exit 1 ;;
esac
command -v tar >/dev/null || { echo 'the program `tar` is missing: install it there' >&2; exit 1; }

exists() { [ -e "$1" ] || [ -L "$1" ]; }
discard() { rm -rf "$1" 2>/dev/null || { chmod -R u+rwx "$1"; rm -rf "$1"; }; }

# FROM TO: moves the content of a folder. Folders that exist keep their mode, their owner and their other files.
place() (
    cd "$1"; to=$2
    for file in ./* ./.[!.]* ./..?*; do
        if [ -d "$file" ] && [ ! -L "$file" ] && [ -d "$to/${file#./}" ]; then place "$file" "$to/${file#./}"; discard "$file"; fi
    done
    for pattern in './*' './.[!.]*' './..?*'; do
        set -- $pattern
        # Files that are mount points cannot be replaced by renaming.
        if exists "$1" && ! mv -f "$@" "$to/" 2>/dev/null; then set -- $pattern; cp -af "$@" "$to/"; fi
    done
)

mkdir -p "$folder"
new=$(mktemp -d "$folder/.muster-copy.XXXXXX")
while sleep 1 >/dev/null && du -sk "$new"; do :; done 2>/dev/null &
trap 'kill $! 2>/dev/null || :; wait 2>/dev/null; discard "$new"' EXIT
trap 'exit 1' HUP INT TERM PIPE
tar -xpf - -C "$new"
cd "$new"
if [ -s sums ] && command -v sha256sum >/dev/null 2>&1; then sha256sum -c sums >/dev/null; fi
# A file whose path names a folder is copied into that folder.
if [ -n "$name" ] && [ -d "$folder/$name" ] && [ ! -d "data/$name" ]; then
    folder=$folder/$name
    if [ "$name" != "$source" ]; then mv "data/$name" "data/$source"; fi
fi
place ./data "$folder"
echo done
