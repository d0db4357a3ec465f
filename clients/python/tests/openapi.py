"""Compares the client's traffic with a node's OpenAPI document."""

import json
import re
from urllib.parse import parse_qs

STANDARD_HEADERS = {"host", "accept", "authorization", "content-type", "content-length"}


class Contract:
    def __init__(self, document):
        self.document = document
        self.violations = []

    def check_request(self, request):
        """Returns the operation of the request."""
        path, _, query = request.target.partition("?")
        for route, operations in self.document["paths"].items():
            if re.fullmatch(re.sub(r"\{\w+\}", "[^/]+", route), path) and request.method.lower() in operations:
                operation = operations[request.method.lower()]
                break
        else:
            self.violations.append(f"no route for {request.method} {path}")
            return None
        parameters = [self.resolve(one) for one in operation["parameters"]]
        known = {(one["in"], one["name"].lower()) for one in parameters}
        used = {("query", name) for name in parse_qs(query, keep_blank_values=True)}
        used |= {("header", name) for name in map(str.lower, request.headers) if name not in STANDARD_HEADERS}
        self.violations += [f"{route} has no {place} {name}" for place, name in used - known]
        if request.body:
            schema = operation["requestBody"]["content"]["application/json"]["schema"]
            self.check_value(json.loads(request.body), schema, f"request of {route}")
        return operation

    def check_response(self, operation, response):
        """The client can use only the members that responses have, so all of those must be documented."""
        if operation and response.is_success and response.headers.get("content-type") == "application/json":
            schema = operation["responses"][str(response.status)]["content"]["application/json"]["schema"]
            self.check_value(json.loads(response.body), schema, f"response of {operation['operationId']}")

    def check_event(self, data):
        if "token" in data:
            name = "WatchObject" if "changes" in data else "StateObject"
            self.check_value(data, self.document["components"]["schemas"][name], name)

    def check_value(self, value, schema, where):
        parts = list(self.parts(schema))
        if isinstance(value, list):
            for schema_of_items in (part["items"] for part in parts if "items" in part):
                for item in value:
                    self.check_value(item, schema_of_items, where + "[]")
        members = {name: member for part in parts for name, member in part.get("properties", {}).items()}
        others = next((part["additionalProperties"] for part in parts if part.get("additionalProperties")), None)
        if isinstance(value, dict) and (members or others):
            for name, member in value.items():
                if name in members or others:
                    self.check_value(member, members.get(name, others), f"{where}.{name}")
                else:
                    self.violations.append(f"{where} has no member {name}")

    def parts(self, schema):
        schema = self.resolve(schema)
        yield schema
        for part in schema.get("allOf", []) + schema.get("oneOf", []):
            yield from self.parts(part)

    def resolve(self, item):
        if "$ref" not in item:
            return item
        _, _, kind, name = item["$ref"].split("/")
        return self.document["components"][kind][name]
