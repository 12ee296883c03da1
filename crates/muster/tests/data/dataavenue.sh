# Requests to the interface of Data Avenue, each with the answer that its documentation promises.
rest=http://127.0.0.1:8080/dataavenue/rest one=s3://127.0.0.2:80 two=s3://127.0.0.3:80
echo dataavenue-key >"$XDG_STATE_HOME/muster/dataavenue/admin.key"
printf 'X-Key: dataavenue-key\nX-Username: %s\nX-Password: %s\n' "$ACCESS" "$SECRET" >credentials

# METHOD PATH URI [OPTIONS]: prints the body and the status. curl separates the three headers by bare line feeds.
ask() { curl -sS -w ' %{http_code}' -H "$(cat "${CREDENTIALS:-credentials}")" -X "$1" -H "X-URI: $3" "${@:4}" "$rest/$2"; }
# PATTERN COMMAND
expect() {
  local answer; answer=$("${@:2}")
  [[ $answer == $1 ]] || { echo "${*:2}: expected $1, but got $answer" >&2; exit 1; }
}
ended() { until ask GET "transfers/$1" - | grep -v 'SCHEDULED\|TRANSFERRING'; do sleep 0.1; done; }
json=(-H 'Content-type: application/json' --data)

# The tutorial of Occopus.
expect ' 200' ask POST directory $one/sourcebucket/
expect ' 200' ask POST directory $two/targetbucket/
expect '\["sourcebucket/"\] 200' ask GET directory $one/
expect '\["targetbucket/"\] 200' ask GET directory $two/
head -c 1M /dev/urandom >1MB.dat
expect ' 200' ask POST file $one/sourcebucket/1MB.dat -H 'Content-Type: application/octet-stream' --data-binary @1MB.dat
expect '\["1MB.dat"\] 200' ask GET directory $one/sourcebucket
login="credentials:{Type:UserPass, UserID:$ACCESS, UserPass:$SECRET}"
id=$(ask POST transfers $one/sourcebucket/1MB.dat "${json[@]}" "{target:'$two/targetbucket/',overwrite:true,$login}" -w '')
expect "{\"bytesTransferred\":1048576,\"source\":\"$one/sourcebucket/1MB.dat\",\"status\":\"DONE\",*\"target\":\"$two/targetbucket/1MB.dat\",*\"size\":1048576*" ended "$id"
expect '\["1MB.dat"\] 200' ask GET directory $two/targetbucket
expect ' 200' ask GET file $two/targetbucket/1MB.dat -o download.dat
cmp 1MB.dat download.dat

# Files and attributes.
expect 'URI already exists (use PUT to overwrite)! 400' ask POST files $one/sourcebucket/1MB.dat -d x
expect ' 200' ask PUT v1/file "$one/sourcebucket/dir/a b" -d text
expect ' 200' ask PUT file $one/sourcebucket/dir/a%20b "${json[@]}" '{newName: c.txt}'
expect '\[{"name":"c.txt","date":1*,"size":4,"perm":"-rw-------"}\] 200' ask POST attributes $one/sourcebucket/dir/ "${json[@]}" '[c.txt, x]'
expect '{"name":"dir/",*"perm":"drwx------"} 200' ask GET attributes $one/sourcebucket/dir/
expect '* 307' ask GET file $one/sourcebucket/dir/c.txt -H 'X-Accept-Redirects: yes'
expect 'Not a directory URI! 400' ask GET directories $one/sourcebucket/1MB.dat
expect 'Not a file URI! 400' ask GET file $one/sourcebucket/dir/
expect '* 404' ask DELETE file $one/sourcebucket/none
expect '* 405' ask PUT directory $one/sourcebucket/dir/
expect 'Not yet implemented 400' ask PUT attributes $one/sourcebucket/dir/
expect 'Unsupported protocol: file 400' ask GET file "file://$PWD/1MB.dat"
# The controller has valid keys of its own, which it must not lend.
expect '* 401' ask GET directory $one/ -H 'X-Credentials: {}'

# Transfers.
again=$(ask POST transfers $one/sourcebucket/1MB.dat "${json[@]}" "{target:'$two/targetbucket/',$login}" -w '')
expect '*"FAILED"*"failure":*exists already*' ended "$again"
moved=$(ask POST transfers $one/sourcebucket/dir/ "${json[@]}" "{target:'$two/targetbucket/',move:true,$login}" -w '')
expect '*"DONE"*' ended "$moved"
expect '\["1MB.dat"\] 200' ask GET directory $one/sourcebucket/
expect '* 400' ask DELETE "transfers/$id" -
expect ' 200' ask PUT "transfers/$id" -
expect "\[{*\"$again\"*},{*\"$moved\"}\] 200" ask GET transfers -
echo "X-Key: $(ask POST keys - "${json[@]}" '{name: other}' -w '')" >other
CREDENTIALS=other expect '\[\] 200' ask GET transfers -
CREDENTIALS=other expect "Invalid transfer id: $id 404" ask GET "transfers/$id" -
CREDENTIALS=other expect '* 401' ask POST keys - "${json[@]}" '{}'
expect '* 401' curl -sS -w ' %{http_code}' -H 'X-Key: wrong' $rest/transfers

# Access without a key.
session=$(ask POST resourcesession $two/targetbucket/dir/c.txt -c cookies -w '')
expect text curl -sS -b cookies "$rest/resourcesession/$session"
expect 'Invalid session*' curl -sS -b cookies "$rest/resourcesession/$session"
alias_of() { ask POST aliases "$1" "${json[@]}" "$2" | sed -E 's/.*"url":"([^"]*)".*/\1/'; }
curl -fsS -F note=x -F file=@1MB.dat "$(alias_of $two/targetbucket/form '{read:false}')"
url=$(alias_of $two/targetbucket/form '{}')
curl -fsSL "$url" | cmp - 1MB.dat
expect ' 200' ask DELETE "aliases/${url##*/}" -
expect 'Invalid alias*' curl -sS "$url"
curl -fsS "$(alias_of $two/targetbucket/dir/ '{archive:true}')" >dir.tgz
curl -fsS -T dir.tgz "$(alias_of $one/sourcebucket/unpacked/ '{archive:true,read:false}')"
expect 'text 200' ask GET file $one/sourcebucket/unpacked/dir/c.txt
expect '*"s3"*' curl -sS $rest/protocols
expect '\["LIST","INPUT_STREAM"\]' curl -sS $rest/operations/http
expect '*"keyName":"UserPass"*"type":"password"*' curl -sS $rest/authentication/s3
expect '3.0.0 (build: *' curl -sS $rest/version
expect ' 200' ask DELETE directory $two/targetbucket/
expect '\[\] 200' ask GET directory $two/
