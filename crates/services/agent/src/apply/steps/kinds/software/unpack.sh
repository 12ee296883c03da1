# FORM VALUE LIMIT OWNER DOWNLOAD FOLDER: fills the empty folder, which only root can reach. VALUE and LIMIT are the name and
# the mode for the form `file`, and the folders to strip and the most bytes for `archive`.
set -eu
umask 022
form=$1 value=$2 limit=$3 owner=$4 download=$5 folder=$6
entries_max=200000

refuse() {
    echo "the archive $1" >&2
    exit 1
}

if [ "$form" = archive ] && [ "$(od -An -N4 -tx1 "$download")" = ' 50 4b 03 04' ]; then
    command -v unzip >/dev/null || refuse 'is a zip file: add the package unzip'
    names() { unzip -Z1 "$download"; }
    contents() { unzip -p "$download"; }
    extract() {
        rm -rf "$folder.zip"
        # It keeps some reasons to itself.
        unzip -qo "$download" -d "$folder.zip" || refuse 'is damaged, or has names that unzip cannot use'
        find "$folder.zip" -mindepth "$value" -maxdepth "$value" -type d -print0 | xargs -0 -I {} cp -alT {} "$folder"
        rm -rf "$folder.zip"
    }
else
    # tar takes a short compressed file for an archive without entries.
    [ "$form" != archive ] || [ -n "$(tar --list --file "$download" | head -n 1)" ] ||
        refuse "is neither a tar nor a zip file, or is empty: for one compressed file, use \`ensure\`"
    names() { tar --list --absolute-names --file "$download"; }
    contents() { tar --extract --to-stdout --file "$download"; }
    # In `--directory`, tar would take a backslash for the start of an escape sequence.
    extract() (cd "$folder" && tar --extract --no-same-owner --strip-components="$value" --file "$download")
fi

if [ "$form" = archive ]; then
    [ "$(contents 2>/dev/null | head -c $((limit + 1)) | wc -c)" -le "$limit" ] ||
        refuse "unpacks to more than $limit bytes: raise \`limit\` under \`unpack\` if that is right"
    fault=$(names | awk -v most=$entries_max '
        /^\/|(^|\/)\.\.(\/|$)/ { print "points outside its folder: " $0; exit }
        NR > most { print "has more entries than the limit of " most; exit }')
    [ -z "$fault" ] || refuse "$fault"
fi

if [ "$form" = file ]; then
    cp "$download" "$folder/$value"
else
    extract
    chmod -R go-w,ug-s "$folder"
    [ -n "$(ls -A "$folder")" ] || refuse "has no files below $value folders: correct \`strip\`"
fi
[ -z "$owner" ] || chown -hR "$owner" "$folder"
[ "$form" != file ] || chmod "$limit" "$folder/$value"
