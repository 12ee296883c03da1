#cloud-config
hostname: a-1
muster:
  prune: true
  reload:
    - name: repositories-near
      files:
        - /etc/muster/setup/repositories-near
      command: /etc/muster/setup/repositories-near
      timeout: "1800s"
    - name: repositories-far
      files:
        - /etc/muster/setup/repositories-far
      command: /etc/muster/setup/repositories-far
      timeout: "1800s"
    - name: archives-opt-app
      files:
        - /etc/muster/setup/archives-opt-app
      command: /etc/muster/setup/archives-opt-app
      timeout: "1800s"
    - name: pip-opt-env
      files:
        - /etc/muster/setup/pip-opt-env
      command: /etc/muster/setup/pip-opt-env
      timeout: "1800s"
    - name: disks-var-lib-app
      files:
        - /etc/muster/disks/var-lib-app
      command: /etc/muster/disks/var-lib-app
      timeout: "600s"
    - name: units-app
      files:
        - /etc/muster/units/app
        - /etc/app
        - /etc/systemd/system/app.service
        - /etc/muster/setup/repositories-near
        - /etc/muster/setup/repositories-far
        - /etc/muster/setup/archives-opt-app
        - /etc/muster/setup/pip-opt-env
      command: /etc/muster/units/app
      timeout: "3600s"
    - name: units-nginx
      files:
        - /etc/muster/units/nginx
        - /etc/muster/setup/repositories-near
        - /etc/muster/setup/repositories-far
        - /etc/muster/setup/archives-opt-app
        - /etc/muster/setup/pip-opt-env
      command: /etc/muster/units/nginx
      timeout: "600s"
    - name: own
      files:
        - /etc/app
      command: "true"
write_files:
  - path: /etc/muster/setup/repositories-near
    content: |
      #!/bin/sh
      set -eu
      record=/var/lib/muster-setup/repositories-near sum=$(sha256sum < "$0")
      [ "$(cat $record 2>/dev/null)" != "$sum" ] || exit 0
      source=$(cat <<'END_OF_VALUE'
      https://example.org/a stable main
      END_OF_VALUE
      )
      packages=$(cat <<'END_OF_VALUE'
      one
      two=2
      END_OF_VALUE
      )
      mkdir -p /etc/apt/keyrings
      key=$(cat <<'END_OF_VALUE'
      text

      END_OF_VALUE
      )
      printf '%s\n' "$key" > /etc/apt/keyrings/near.asc
      chmod 644 /etc/apt/keyrings/near.asc
      echo "deb [signed-by=/etc/apt/keyrings/near.asc] $source" > /etc/apt/sources.list.d/near.list
      export DEBIAN_FRONTEND=noninteractive
      apt-get --quiet --option=APT::Update::Error-Mode=any update
      set -f
      apt-get --quiet --assume-yes --option=Dpkg::Options::=--force-confold --option=DPkg::Lock::Timeout=600 install -- $packages
      mkdir -p /var/lib/muster-setup
      echo "$sum" > $record
    permissions: "0700"
  - path: /etc/muster/setup/repositories-far
    content: |
      #!/bin/sh
      set -eu
      record=/var/lib/muster-setup/repositories-far sum=$(sha256sum < "$0")
      [ "$(cat $record 2>/dev/null)" != "$sum" ] || exit 0
      source=$(cat <<'END_OF_VALUE'
      https://example.org/b ./
      END_OF_VALUE
      )
      packages=$(cat <<'END_OF_VALUE'

      END_OF_VALUE
      )
      mkdir -p /etc/apt/keyrings
      url=$(cat <<'END_OF_VALUE'
      https://example.org/key
      END_OF_VALUE
      )
      curl --fail --silent --show-error --location --retry 3 --proto-redir =https --output /etc/apt/keyrings/far.asc --url "$url"
      chmod 644 /etc/apt/keyrings/far.asc
      echo "deb [signed-by=/etc/apt/keyrings/far.asc] $source" > /etc/apt/sources.list.d/far.list
      export DEBIAN_FRONTEND=noninteractive
      apt-get --quiet --option=APT::Update::Error-Mode=any update
      set -f
      apt-get --quiet --assume-yes --option=Dpkg::Options::=--force-confold --option=DPkg::Lock::Timeout=600 install -- $packages
      mkdir -p /var/lib/muster-setup
      echo "$sum" > $record
    permissions: "0700"
  - path: /etc/muster/setup/archives-opt-app
    content: |
      #!/bin/sh
      set -eu
      record=/var/lib/muster-setup/archives-opt-app sum=$(sha256sum < "$0")
      [ "$(cat $record 2>/dev/null)" != "$sum" ] || exit 0
      url=$(cat <<'END_OF_VALUE'
      https://example.org/1.tgz
      END_OF_VALUE
      )
      wanted=$(cat <<'END_OF_VALUE'
      00FF
      END_OF_VALUE
      )
      file=$(mktemp -p /var/tmp)
      trap 'rm -f "$file"' EXIT
      curl --fail --silent --show-error --location --retry 3 --output "$file" --url "$url"
      found=$(sha256sum < "$file" | cut -d ' ' -f 1)
      if [ "$found" != "$(echo "$wanted" | tr A-F a-f)" ]; then
        echo "the archive for /opt/app has the SHA-256 $found, not $wanted" >&2
        exit 1
      fi
      mkdir -p /opt/app
      tar --extract --no-same-owner --strip-components=1 --directory=/opt/app --file="$file"
      mkdir -p /var/lib/muster-setup
      echo "$sum" > $record
    permissions: "0700"
  - path: /etc/muster/setup/pip-opt-env
    content: |
      #!/bin/sh
      set -eu
      record=/var/lib/muster-setup/pip-opt-env sum=$(sha256sum < "$0")
      [ "$(cat $record 2>/dev/null)" != "$sum" ] || exit 0
      requirements=$(cat <<'END_OF_VALUE'
      tool==1
      six
      END_OF_VALUE
      )
      python3 -m venv /opt/env
      printf '%s\n' "$requirements" > /opt/env/requirements.txt
      /opt/env/bin/pip install --no-cache-dir --disable-pip-version-check --progress-bar off -r /opt/env/requirements.txt
      mkdir -p /var/lib/muster-setup
      echo "$sum" > $record
    permissions: "0700"
  - path: /etc/muster/disks/var-lib-app
    content: |
      #!/bin/sh
      set -eu
      record=/var/lib/muster-setup/disks-var-lib-app sum=$(sha256sum < "$0")
      [ "$(cat $record 2>/dev/null)" != "$sum" ] || exit 0
      mkdir -p /var/lib/app
      if [ -d /run/muster-disk ] && [ -d /run/systemd/system ] && ! mountpoint --quiet /var/lib/app; then
        cp -aT /var/lib/app /run/muster-disk/var-lib-app
        grep -qs '^/run/muster-disk/var-lib-app ' /etc/fstab || echo '/run/muster-disk/var-lib-app /var/lib/app none bind' >> /etc/fstab
        mount --bind /run/muster-disk/var-lib-app /var/lib/app
      fi
      mkdir -p /var/lib/muster-setup
      echo "$sum" > $record
    permissions: "0700"
  - path: /etc/muster/units/app
    content: |
      #!/bin/sh
      set -e
      unit=app.service record=/var/lib/muster-units/app
      if [ ! -d /run/systemd/system ]; then
        echo "$unit needs systemd, which this node does not run: use an image such as debian-12" >&2
        exit 1
      fi
      if [ "${1-}" = check ]; then
        state=$(systemctl is-active $unit) && exit 0
        echo "$unit is $state: $(journalctl --quiet --output=cat --lines=2 _SYSTEMD_UNIT=$unit | tr '\n' ' ')"
        exit 1
      fi
      files=$(cat <<'END_OF_VALUE'
      /etc/app
      /etc/systemd/system/app.service
      /etc/muster/setup/repositories-near
      /etc/muster/setup/repositories-far
      /etc/muster/setup/archives-opt-app
      /etc/muster/setup/pip-opt-env
      END_OF_VALUE
      )
      before=$(cat <<'END_OF_VALUE'
      echo 1

      END_OF_VALUE
      )
      sum=$( (printf '%s\n' "$before"; printf '%s\n' "$files" | xargs -d '\n' cat 2>/dev/null) | sha256sum)
      action=restart
      if [ "$(cat $record 2>/dev/null)" = "$sum" ]; then
        systemctl is-active --quiet $unit && exit 0
        action=start
      fi
      (eval "$before")
      mkdir -p /var/lib/muster-units
      touch $record
      systemctl daemon-reload
      systemctl reset-failed $unit 2>/dev/null || true
      systemctl enable --quiet $unit
      since=$(date +%s)
      if ! systemctl --quiet $action $unit 2>/dev/null; then
        echo "$unit does not start:" >&2
        journalctl --sync || true
        journalctl --quiet --output=cat --since=@"$since" --unit=$unit | tail -n 18 >&2
        exit 1
      fi
      echo "$sum" > $record
    permissions: "0700"
  - path: /etc/systemd/system/app.service.d/muster-configured.conf
    content: |
      [Unit]
      ConditionPathExists=/var/lib/muster-units/app
    permissions: "0644"
  - path: /etc/muster/units/nginx
    content: |
      #!/bin/sh
      set -e
      unit=nginx.service record=/var/lib/muster-units/nginx
      if [ ! -d /run/systemd/system ]; then
        echo "$unit needs systemd, which this node does not run: use an image such as debian-12" >&2
        exit 1
      fi
      if [ "${1-}" = check ]; then
        state=$(systemctl is-active $unit) && exit 0
        echo "$unit is $state: $(journalctl --quiet --output=cat --lines=2 _SYSTEMD_UNIT=$unit | tr '\n' ' ')"
        exit 1
      fi
      files=$(cat <<'END_OF_VALUE'
      /etc/extra
      /etc/muster/setup/repositories-near
      /etc/muster/setup/repositories-far
      /etc/muster/setup/archives-opt-app
      /etc/muster/setup/pip-opt-env
      END_OF_VALUE
      )
      before=$(cat <<'END_OF_VALUE'

      END_OF_VALUE
      )
      sum=$( (printf '%s\n' "$before"; printf '%s\n' "$files" | xargs -d '\n' cat 2>/dev/null) | sha256sum)
      action=reload-or-restart
      if [ "$(cat $record 2>/dev/null)" = "$sum" ]; then
        systemctl is-active --quiet $unit && exit 0
        action=start
      fi
      (eval "$before")
      mkdir -p /var/lib/muster-units
      touch $record
      systemctl daemon-reload
      systemctl reset-failed $unit 2>/dev/null || true
      systemctl enable --quiet $unit
      since=$(date +%s)
      if ! systemctl --quiet $action $unit 2>/dev/null; then
        echo "$unit does not start:" >&2
        journalctl --sync || true
        journalctl --quiet --output=cat --since=@"$since" --unit=$unit | tail -n 18 >&2
        exit 1
      fi
      echo "$sum" > $record
    permissions: "0700"
  - path: /etc/systemd/system/nginx.service.d/muster-configured.conf
    content: |
      [Unit]
      ConditionPathExists=/var/lib/muster-units/nginx
    permissions: "0644"
  - path: /etc/app
    content: |
      text
  - path: /etc/systemd/system/app.service
    content: |
      text
  - path: /etc/systemd/system/nginx.service.d/own.conf
    content: |
      text
packages:
  - python3-venv
