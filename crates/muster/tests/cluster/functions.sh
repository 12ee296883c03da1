#!/bin/bash
# Functions for scenarios that need more of a JSON document than the value at a pointer.

# pick FILE EXPRESSION: prints the value of an expression of Python, and a list with a line for each item.
# `it` is the document, and `node(NAME)` is an item of its `nodes`.
pick() {
  python3 -c 'import json, sys
it = json.load(open(sys.argv[1]))
def node(name):
    return next(one for one in it["nodes"] if one["name"] == name)
value = eval(sys.argv[2])
for line in value if isinstance(value, list) else [value]:
    print(line)' "$@"
}

# holds FILE EXPRESSION: fails, and shows the document, unless the expression is true.
holds() { [[ $(pick "$@") == True ]] || { cat "$1"; return 1; }; }
