// Starts three nodes, and serves the page and a login. The page sends its data directly to a node.

import { spawn } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { resolve } from 'node:path';
import { createInterface } from 'node:readline';
import { fileURLToPath } from 'node:url';
import { parseArgs } from 'node:util';
import { SignJWT } from 'jose';
import { connect } from 'polyarch';
import { build, preview } from 'vite';

const USAGE = `Usage: examples/jobs/run [--port 8100] [--dir DIR] [BINARY]
The nodes use the next seven ports. --port 0 picks free ports.`;
const TEAMS = new Map([['ada', 'red'], ['bob', 'red'], ['eve', 'blue']]);
const JOBS = { 'red/1': 'Boiler, 12 Mill Lane', 'red/2': 'Heat pump, Town Library', 'blue/1': 'Chiller, North Dairy' };
const root = fileURLToPath(new URL('.', import.meta.url));

/** @type {(message: string) => never} */
const fail = (message) => {
    console.error(`error: ${message}`);
    process.exit(1);
};
process.on('uncaughtException', (error) => fail(error.message));
const { values, positionals } = parseArgs({
    allowPositionals: true,
    options: { port: { type: 'string' }, dir: { type: 'string' }, help: { type: 'boolean' } },
});
if (values.help) {
    console.log(USAGE);
    process.exit();
}
const [binary = 'polyarch'] = positionals;
const port = Number(values.port ?? 8100);
if (!Number.isInteger(port) || port < 0 || port > 65_000) fail('--port needs a number from 0 to 65000');
const directory = resolve(values.dir ?? `${root}/data/${port}`);
const secret = `${directory}/jwt.secret`;
mkdirSync(directory, { recursive: true });
if (!existsSync(secret)) writeFileSync(secret, randomBytes(32).toString('hex'), { mode: 0o600 });

const env = {
    ...process.env,
    POLYARCH_HTTP_JWT_ISSUER: 'jobs',
    POLYARCH_HTTP_JWT_AUDIENCE: 'jobs',
    POLYARCH_HTTP_JWT_SECRET: secret,
    POLYARCH_HTTP_JWT_WRITE: 'jobs:{team}/,marks:{sub}/',
};
const words = [`--dir=${directory}/nodes`, `--base-port=${port && port + 1}`, `--schema=${root}/schema.toml`];
console.log(`Starting three nodes in ${directory}`);
const nodes = spawn(binary, ['dev', '--json', ...words], { env });
let output = '';
nodes.on('error', () => fail(`cannot run ${binary}; give the path of a polyarch binary\n${USAGE}`));
nodes.on('close', (status) => (status ? fail(output) : process.exit()));
for (const event of ['exit', 'SIGINT', 'SIGTERM']) process.on(event, () => nodes.kill());
nodes.stderr.on('data', (text) => (output += text));
/** @type {{base_port: number, nodes: {http_url: string | null}[]}} */
const ready = JSON.parse((await once(createInterface(nodes.stdout), 'line'))[0]);
const urls = ready.nodes.map((node) => node.http_url ?? fail(output));
// The browser stores its data by origin, so the page needs the same port in each run. The cluster has spare ports.
const pagePort = port || ready.base_port + 7;

// The cluster's name separates the browser's data from that of an earlier, deleted cluster.
const db = connect(urls, { writeConcern: 'all' });
const settings = db.documents('doc');
if (!(await settings.get('cluster')).exists) {
    for (const [key, title] of Object.entries(JOBS)) await db.documents('jobs').put(key, { title });
    await settings.put('cluster', { name: randomBytes(8).toString('hex'), urls });
}

/**
 * A real application checks a password here, or uses an identity provider.
 * @type {import('vite').Connect.SimpleHandleFunction}
 */
const logIn = async (request, response) => {
    const sub = request.url?.slice(1) ?? '';
    if (!TEAMS.has(sub)) return void response.writeHead(403).end();
    const jwt = new SignJWT({ iss: 'jobs', aud: 'jobs', sub, team: TEAMS.get(sub) }).setExpirationTime('5m');
    response.end(await jwt.setProtectedHeader({ alg: 'HS256' }).sign(readFileSync(secret)));
};

/** @type {import('vite').InlineConfig} */
const config = {
    root,
    logLevel: 'error',
    define: { CLUSTER: { ...(await settings.get('cluster')).value, teams: [...TEAMS] } },
    // The client is a link into the repository, and must find the example's React.
    resolve: { dedupe: ['react'] },
    build: { outDir: `${directory}/page`, rollupOptions: { treeshake: false, output: { entryFileNames: 'page.js' } } },
    preview: { host: '127.0.0.1', port: pagePort, strictPort: true },
    plugins: [{ name: 'login', configurePreviewServer: (server) => void server.middlewares.use('/token', logIn) }],
};
await build(config);
await preview(config);
console.log(`The nodes are at ${urls.join(' ')}`);
console.log(`Open http://127.0.0.1:${pagePort}/ in two windows, as Ada and as Bob. Ctrl-C stops the example.`);
