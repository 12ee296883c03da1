"""Runs a command in a terminal, and answers each hidden prompt, and each question with yes: terminal.py ANSWER COMMAND..."""
import os
import pty
import sys

process, terminal = pty.fork()
if process == 0:
    os.execv(sys.argv[2], sys.argv[2:])
shown = b""
try:
    while data := os.read(terminal, 4096):
        shown += data
        if shown.endswith(b"(input is hidden): "):
            os.write(terminal, sys.argv[1].encode() + b"\n")
        elif shown.endswith(b" [y/N] "):
            os.write(terminal, b"y\n")
except OSError:  # The command has closed the terminal.
    pass
sys.stdout.buffer.write(shown)
sys.exit(os.waitstatus_to_exitcode(os.waitpid(process, 0)[1]))
