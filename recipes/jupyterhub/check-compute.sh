#!/bin/sh
# Says if packages change below running notebooks.
[ "$MUSTER_REASON" != install ] || exit 0

if grep -q '^/opt/jupyterlab/' "$MUSTER_CHANGED" && pgrep -f '^/opt/jupyterlab/bin/python .*jupyterhub.singleuser' >/dev/null; then
  echo "warning: notebooks keep running, but their kernels may need a restart before they can import the changed packages"
fi
