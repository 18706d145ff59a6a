"""Makes the calls of real clients: calls.py record|compare. The first keeps the answers in a file, the second expects them."""

import json
import os
import sys
from pathlib import Path
from urllib.error import HTTPError
from urllib.request import ProxyHandler, Request, build_opener

SCHEMAS = json.loads(Path("shop.json").read_text())["schemas"]
MONEY = [{"name": "shop.Money", "subject": "money", "version": 1}]


def order(*fields, indent=None):
    schema = SCHEMAS["orders"] | {"fields": [*SCHEMAS["orders"]["fields"], *fields]}
    return {"schema": json.dumps(schema, indent=indent), "references": MONEY}


def point(*fields):
    return {"schema": json.dumps({"type": "record", "name": "Point", "fields": fields})}


X, OPTIONAL = {"name": "x", "type": "int"}, {"name": "y", "type": "int", "default": 0}
NOTE = {"schemaType": "PROTOBUF", "schema": 'syntax = "proto3"; message Note { string text = 1; }'}

UNDOCUMENTED = "Apicurio lacks the error code that Confluent documents"

# A call may end with the reason why kbo differs, and the status and body of kbo's answer.
CALLS = [
    ("GET /associations/resources/-/orders", None, UNDOCUMENTED, 404, {"error_code": 404}),
    ("GET /subjects", None),
    ("GET /subjects?deleted=true", None),
    ("GET /schemas/types", None),
    ("GET /schemas/ids/2?subject=orders-value", None),
    ("GET /schemas/ids/2/versions", None),
    ("GET /schemas/ids/999", None),
    ("GET /subjects/payments-value/versions", None),
    ("GET /subjects/payments-value/versions/1?format=serialized", None),
    ("GET /subjects/refunds-value/versions/latest", None),
    ("GET /subjects/reviews-value/versions/latest", None),
    ("GET /subjects/orders-value/versions/1", None),
    ("GET /subjects/orders-value/versions/1/schema", None),
    ("GET /subjects/money/versions/1/referencedby", None),
    ("GET /subjects/orders-value/versions/9", None),
    ("GET /subjects/orders-value/versions/first", None, UNDOCUMENTED, 422, {"error_code": 42202}),
    ("GET /subjects/nothing/versions", None),
    ("GET /subjects/nothing/versions/latest", None),
    ("GET /config", None),
    ("GET /config/orders-value", None),
    ("GET /config/money", None),
    ("POST /subjects/orders-value?normalize=False&deleted=False", order()),
    ("POST /subjects/orders-value/versions", order(indent=2), "Apicurio counts white space", 200, {"id": 2}),
    ("POST /subjects/orders-value", order(X), UNDOCUMENTED, 404, {"error_code": 40403}),
    ("POST /subjects/nothing", order()),
    ("POST /subjects/orders-value/versions?normalize=False", order()),
    ("POST /subjects/copies/versions", order()),
    ("POST /subjects/a%2Fb.proto/versions", NOTE),
    ("POST /subjects/a%2Fb.proto", NOTE, "Apicurio omits the type", 200, NOTE | {"subject": "a/b.proto", "version": 1, "id": 14}),
    ("POST /subjects/points/versions", point(X)),
    ("PUT /config/points", {"compatibility": "FULL"}),
    ("GET /config/points", None),
    ("POST /compatibility/subjects/points/versions/latest", point(X, OPTIONAL)),
    ("POST /compatibility/subjects/points/versions/1", point()),
    ("POST /subjects/points/versions", point(), UNDOCUMENTED, 409, {"error_code": 409}),
    ("POST /subjects/points/versions", point(X, OPTIONAL)),
    ("POST /subjects/broken/versions", {"schema": '{"type": "nothing"}'}),
    ("POST /compatibility/subjects/a%2Fb.proto/versions/latest", NOTE, "kbo checks only Avro", 501, {"error_code": 501}),
    ("DELETE /subjects/points/versions/1", None),
    ("GET /subjects/points/versions", None),
    ("DELETE /subjects/points", None),
    ("GET /subjects/points/versions", None),
    ("DELETE /subjects/money", None, "Apicurio deletes what others refer to", 422, {"error_code": 42206}),
]


def plain(value):
    """Drops what does not count: the order of lists and keys, white space, messages, and fields that are absent by default."""
    if isinstance(value, list):
        return sorted(map(plain, value), key=str)
    if not isinstance(value, dict):
        return value
    if value.get("schema", "").startswith("{"):
        value["schema"] = json.loads(value["schema"])
    return {key: one for key, one in value.items() if key not in ("message", "messages", "guid") and one not in ([], "AVRO")}


def ask(call, body):
    method, path = call.split()
    kind = {"Content-Type": "application/vnd.schemaregistry.v1+json"}
    request = Request(os.environ["SCHEMA_REGISTRY_URL"] + path, body and json.dumps(body).encode(), kind, method=method)
    try:
        answer = build_opener(ProxyHandler({})).open(request)
    except HTTPError as error:
        answer = error
    with answer:
        found = plain(json.load(answer))
    # Only newer registries tell more than the id of what they register.
    if "/versions" in path and path.startswith("/subjects") and method == "POST":
        found.pop("version", None)
    return [answer.status, found]


answers, recorded = [ask(call, body) for call, body, *_ in CALLS], Path("answers.json")
if sys.argv[1] == "record":
    recorded.write_text(json.dumps(answers))
    sys.exit()
faults = []
for (call, _, *differs), ours, theirs in zip(CALLS, answers, json.loads(recorded.read_text()), strict=True):
    if ours != (differs[1:] or theirs) or differs and ours == theirs:
        faults.append(f"error: {call}: kbo answers {ours}, and Apicurio {theirs}")
sys.exit("\n".join(faults) or None)
