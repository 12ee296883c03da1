#!/bin/sh
# Writes a stripped copy of the program $1 into this folder, and a `gzip` that has the result for this copy ready.
set -eu
if [ -e muster ] && [ -z "$(find "$1" -newer muster)" ]; then exit; fi
strip -o new "$1" || cp "$1" new
gzip -1 <new >new.gz
mkdir -p cached-gzip
cat >new.sh <<END
#!/bin/sh
if [ "\$*" = -1 ] && [ /dev/stdin -ef "$PWD/muster" ]; then exec cat "$PWD/muster.gz"; fi
exec "$(command -v gzip)" "\$@"
END
chmod +x new.sh
mv new.sh cached-gzip/gzip
mv new.gz muster.gz
mv new muster
