"""Checks that openapi/controller.json is valid, and that answers match it.

Reads {"document": …, "answers": [{"path", "status", "type", "body"}…]} and prints each mistake on its own line.
"""

import json
import sys

from jsonschema import Draft202012Validator
from openapi_spec_validator import OpenAPIV31SpecValidator

given = json.load(sys.stdin)
document = given["document"]
for error in OpenAPIV31SpecValidator(document).iter_errors():
    print(f"the document: {error.message}")

for answer in given["answers"]:
    place = f"{answer['path']} {answer['status']}"
    responses = document["paths"][answer["path"]]["get"]["responses"]
    described = responses.get(answer["status"] if answer["status"] < "400" else "default")
    if described is None:
        print(f"{place}: not described")
        continue
    kind = answer["type"].split(";")[0]
    if kind not in described["content"]:
        print(f"{place}: {kind} is not described")
        continue
    schema = {**described["content"][kind]["schema"], "components": document["components"]}
    bodies = {
        "application/json": lambda body: [json.loads(body)],
        "application/jsonl": lambda body: [json.loads(line) for line in body.splitlines() if line],
    }.get(kind, lambda body: [body])(answer["body"])
    for body in bodies:
        for error in Draft202012Validator(schema).iter_errors(body):
            print(f"{place}: {error.json_path}: {error.message}")
