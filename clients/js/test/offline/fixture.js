// A cluster with JWT logins and the keyspaces of schema.toml. Node.js gets an IndexedDB in memory.

import 'fake-indexeddb/auto';
import { createHash, createHmac, randomBytes } from 'node:crypto';
import { appendFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';

const SECRET = randomBytes(32).toString('hex');
const SETTINGS = `
[http.jwt]
issuer = "login"
audience = "tests"
secret = "jwt.secret"
groups_claim = "groups"
read = ["orders"]
write = ["jobs", "doc", "invoices", "orders:{team}/", "private:{team}/", "marks:{sub}/", "later:{sub}/"]
`;

export async function startWithSchema(cluster) {
    await cluster.start();
    await cluster.cli('schema', 'apply', fileURLToPath(new URL('schema.toml', import.meta.url)));
    await writeFile(join(cluster.directory, 'jwt.secret'), SECRET);
    await cluster.cli('certs', 'node', '--server-id=1', '--placement=eu', '--overwrite', '--dir', cluster.directory);
    for (const index of cluster.urls.keys()) {
        await appendFile(join(cluster.directory, `node-${index + 1}.toml`), SETTINGS);
    }
    await cluster.separate();
}

export function jwtOf(sub, seconds = 3600, team = undefined, groups = undefined) {
    const claims = { iss: 'login', aud: 'tests', sub, team, groups, exp: Math.floor(Date.now() / 1000) + seconds };
    const parts = [{ alg: 'HS256' }, claims].map((part) => Buffer.from(JSON.stringify(part)).toString('base64url'));
    return [...parts, createHmac('sha256', SECRET).update(parts.join('.')).digest('base64url')].join('.');
}

/** Whether a request is an upload or a fence. */
export function isWrite(init) {
    return 'Idempotency-Key' in init.headers;
}

/** The values of a field: those of its conflict, or else its only one. */
export function valuesOf({ value, conflicts }, name) {
    return conflicts[`/${name}`]?.map((candidate) => candidate.value).sort() ?? [value[name]];
}

/** Reproducible base64, which compresses as badly as a photo. */
export function noise(seed, length) {
    return createHash('shake256', { outputLength: length }).update(String(seed)).digest('base64').slice(0, length);
}
