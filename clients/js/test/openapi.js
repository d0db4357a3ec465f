// Comparisons with the OpenAPI document.

import assert from 'node:assert/strict';

const STANDARD_HEADERS = ['Accept', 'Accept-Encoding', 'Authorization', 'Content-Type'];

/** Asserts that the document has the route, parameters and members of a request, and returns the route. */
export function checkRequest(document, { url, method, headers, body }) {
    const { pathname, searchParams } = new URL(url);
    const matches = (route) => new RegExp(`^${route.replace(/\{\w+\}/g, '[^/]+')}$`).test(pathname);
    const route = Object.keys(document.paths).find(matches);
    const operation = document.paths[route]?.[method.toLowerCase()];
    assert.ok(operation, `${method} ${pathname}`);
    const known = [...STANDARD_HEADERS, ...(operation.parameters ?? []).map((parameter) => parameter.name)];
    for (const name of [...searchParams.keys(), ...Object.keys(headers)]) {
        assert.ok(known.includes(name), `${method} ${route} has no parameter ${name}`);
    }
    if (body) checkValue(document, operation.requestBody.content['application/json'].schema, JSON.parse(body));
    return `${method} ${route}`;
}

/** Asserts that each member of each interface is in the schema of the same name, and returns their number. */
export function checkInterfaces(document, source) {
    const { schemas } = document.components;
    const interfaces = [...source.matchAll(/^export interface (\w+)(?: extends (.*))? \{\n([^]*?)^\}/gm)];
    const membersOf = (wanted) => {
        const [, , bases, body] = interfaces.find(([, name]) => name === wanted);
        const own = [...body.matchAll(/^ {4}(\w+)\??:/gm)].map((match) => match[1]);
        return [...own, ...(bases?.split(', ') ?? []).flatMap(membersOf)];
    };
    for (const [, name] of interfaces) {
        // The schema of a record that was read is a part of the list.
        const schema = name === 'Record' ? schemas.List_Record.properties.items.items : schemas[name];
        const properties = propertiesOf(document, schema);
        for (const member of membersOf(name)) assert.ok(member in properties, `${name} has no member ${member}`);
    }
    return interfaces.length;
}

function checkValue(document, schema, value) {
    if (Array.isArray(value) && schema.items) {
        for (const item of value) checkValue(document, schema.items, item);
        return;
    }
    const properties = propertiesOf(document, schema);
    if (Object.keys(properties).length === 0) return;
    for (const [name, member] of Object.entries(value)) {
        assert.ok(name in properties, `${JSON.stringify(schema)} has no member ${name}`);
        checkValue(document, properties[name], member);
    }
}

function propertiesOf(document, schema) {
    if (schema.$ref) return propertiesOf(document, document.components.schemas[schema.$ref.split('/').pop()]);
    return Object.assign({}, schema.properties, ...(schema.allOf ?? []).map((part) => propertiesOf(document, part)));
}
