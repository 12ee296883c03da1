#!/bin/sh
# Written by Muster. Apptainer looks for its helpers, such as squashfuse, in PATH.
PATH='{{ vars.folder }}/bin':$PATH exec '{{ vars.folder }}/bin/apptainer' "$@"
