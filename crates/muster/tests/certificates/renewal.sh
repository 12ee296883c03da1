#!/bin/bash
# The CAs of a cluster and of the controller have ended. Nodes join, and clients connect with the first fingerprint.

end_cas() {
    python3 - "$XDG_STATE_HOME/muster/documents.db" <<'END'
import pathlib, sqlite3, subprocess, sys

with sqlite3.connect(sys.argv[1]) as database:
    documents = dict(database.execute("SELECT name, content FROM document"))
    for folder in ["clusters/shop/pki", "controller/pki"]:
        pathlib.Path("key").write_bytes(documents[f"{folder}/ca.key"])
        ended = subprocess.check_output(["openssl", "x509", "-signkey", "key", "-days", "0"], input=documents[f"{folder}/ca.crt"])
        database.execute("UPDATE document SET content = ? WHERE name = ?", (ended, f"{folder}/ca.crt"))
END
}

echo '{ cluster: shop, groups: { web: { count: 1..2 } } }' >cluster.yaml
muster up
muster operator add first --role operate
end_cas
muster operator add eva --role operate --json >eva.json
muster scale web=2
muster exec @web -- true

muster serve --jsonl --listen 127.0.0.1:0 >serving &
trap 'kill $!' EXIT
until [ -s serving ]; do kill -0 $!; sleep 0.1; done
python3 -B - <<'END'
import json, muster, ssl

serving, operator = json.loads(open("serving").readline()), json.load(open("eva.json"))
client = muster.connect(server="https://" + serving["address"], fingerprint=operator["fingerprint"], token=operator["token"])
assert len(client.clusters()) == 1

# A client that was started before the renewal still trusts the certificate that has ended.
connection = muster._connection.TlsConnection([("127.0.0.1", int(serving["address"].split(":")[1]))], operator["fingerprint"], operator["token"], None)
connection._tls = earlier = ssl.create_default_context(cadata=connection._fetch_ca())
assert connection.get("clusters") and connection._tls is not earlier
END
muster status
muster down --yes
