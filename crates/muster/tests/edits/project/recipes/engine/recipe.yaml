name: engine
description: Runs Docker with two small images.

packages: [docker.io, busybox-static]

files:
  /etc/import-images: { source: import-images.sh }

reload:
  - { name: images, files: [/etc/import-images], command: sh /etc/import-images }
