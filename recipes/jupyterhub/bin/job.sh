#!/bin/bash --login
# The job of a notebook. As a login shell, it gives the notebook the modules and variables of the user's profile.
if [ ! -e /usr/local/lib/jupyterlab/launch.py ]; then
  echo "$SLURMD_NODENAME has no JupyterLab. An administrator has to give its group the recipe jupyterhub/compute." >&2
  exit 1
fi
exec /opt/jupyterlab/bin/python -I /usr/local/lib/jupyterlab/launch.py
