#!/bin/sh
# Gives Docker two images that contain only busybox.
set -eu

systemctl start docker
for image in model:1 model:2; do
    tar -C /bin -c busybox | docker import - "$image"
done
