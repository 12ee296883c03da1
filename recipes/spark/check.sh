#!/bin/sh
# Says if a change ends applications or the kernels of notebooks.
[ "$MUSTER_REASON" = change ] || exit 0

if grep -qE '^/(etc|opt)/spark/' "$MUSTER_CHANGED" && pgrep -u spark -f ExecutorBackend >/dev/null; then
  echo "interrupts_work: the worker restarts, which ends its executors"
fi
if grep -qE '^/etc/spark/environment|^/opt/spark/|jupyter' "$MUSTER_CHANGED" && pgrep -u spark -f ipykernel >/dev/null; then
  echo "interrupts_work: JupyterLab restarts, which ends the kernels of its notebooks"
fi
