#!/bin/bash
# Containers of the site's Galaxy read datasets but cannot change them, are retried, and end at their time limit.
tool() {
    muster exec galaxy-1 -- tee "/srv/galaxy/shared/tools/$1.xml" > /dev/null <<END
<tool id="$1" name="$1" version="1.0" profile="23.0">
  <requirements><container type="docker">storage-1:5000/shell:1</container>${3-}</requirements>
  <command><![CDATA[$2]]></command>
  <inputs><param name="input" type="data" format="txt"/></inputs>
  <outputs><data name="output" format="txt"/></outputs>
</tool>
END
}
tool retried "[ \\\$MUSTER_ATTEMPT = 3 ] || exit 137; read line < '\$input'; echo \\\$line \\\$MUSTER_ATTEMPT > '\$output'"
tool changing "echo changed > '\$input'"
tool slow '/bin/sleep 600' '<resource type="timelimit">10</resource>'
curl -K login/galaxy -X PUT https://galaxy.localhost:8443/api/configuration/toolbox
eventually '"slow"' curl -K login/galaxy 'https://galaxy.localhost:8443/api/tools?in_panel=false'

expect '^first 3$' on galaxy-1 'echo first | galaxy-run retried'
dataset=$(curl -K login/galaxy 'https://galaxy.localhost:8443/api/datasets?order=create_time-dsc' | jq -r '.[0].id')
expect 'Read-only file system' on galaxy-1 "galaxy-run changing $dataset"
expect 'has the state .error.' on galaxy-1 "galaxy-run slow $dataset"
eventually '^0$' on jobs-2 'docker ps --quiet | wc -l'
expect '^[1-9]' on galaxy-1 'cd /; runuser -u galaxy -- psql -At galaxy -c "SELECT count(*) FROM job"'
