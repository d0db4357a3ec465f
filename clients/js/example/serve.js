// Serves the shared list, and cuts the link for it. The page itself reads and writes directly at two nodes.

import { execFileSync } from 'node:child_process';
import { once } from 'node:events';
import { readFile } from 'node:fs/promises';
import { createServer } from 'node:http';
import { fileURLToPath } from 'node:url';
import { parseArgs } from 'node:util';
import { build } from 'esbuild';
import { connect } from 'polyarch';

const USAGE = `Usage: node example/serve.js [--port 7480] [--paris URL] [--rome URL]

Needs a running \`polyarch dev\` and \`polyarch\` on PATH. Paris is its node 1, and Rome its node 3.`;
/** The members from which Rome is cut off. */
const OTHERS = [1, 2];

/** @param {string[]} words */
function polyarch(...words) {
    // npm starts a script in the package, but the profile is found from the user's directory.
    return execFileSync('polyarch', words, { cwd: process.env.INIT_CWD, encoding: 'utf8', stdio: 'pipe' });
}

/** @returns {Promise<Map<string, [type: string, body: string]>>} */
async function loadFiles() {
    const path = (/** @type {string} */ name) => fileURLToPath(new URL(name, import.meta.url));
    const bundle = await build({ entryPoints: [path('page.js')], bundle: true, format: 'esm', write: false });
    return new Map([
        ['GET /', ['text/html', await readFile(path('index.html'), 'utf8')]],
        ['GET /style.css', ['text/css', await readFile(path('style.css'), 'utf8')]],
        ['GET /page.js', ['text/javascript', bundle.outputFiles[0].text]],
    ]);
}

/**
 * @param {{port: string, paris: string, rome: string}} options
 * @param {(isCut: boolean) => Promise<unknown>} setLinks
 */
async function serve({ port, paris, rome }, setLinks) {
    const files = await loadFiles();
    const state = { urls: { paris, rome }, isCut: false };
    const server = createServer(async (request, response) => {
        const send = (/** @type {number} */ status, /** @type {string} */ type, /** @type {string} */ body) => {
            response.writeHead(status, { 'Content-Type': `${type}; charset=utf-8` }).end(body);
        };
        // Other sites can send no PUT, unless their name resolves to this machine.
        const isLocal = /^(127\.0\.0\.1|localhost)(:\d+)?$/.test(request.headers.host ?? '');
        const route = isLocal ? `${request.method} ${request.url}` : '';
        const file = files.get(route);
        if (file) return send(200, ...file);
        if (!['GET /state', 'PUT /cut', 'PUT /heal'].includes(route)) return send(404, 'text/plain', 'not found');
        try {
            if (request.method === 'PUT') {
                await setLinks(route === 'PUT /cut');
                state.isCut = route === 'PUT /cut';
            }
            send(200, 'application/json', JSON.stringify(state));
        } catch (error) {
            send(502, 'text/plain', String(error));
        }
    });
    await once(server.listen(Number(port), '127.0.0.1'), 'listening');
    const address = /** @type {import('node:net').AddressInfo} */ (server.address());
    console.log(`Open http://127.0.0.1:${address.port}/ and press Ctrl-C when you are done.`);
    // The listeners stay, because npm can pass the same signal on again during the cleanup.
    await new Promise((resolve) => process.on('SIGINT', resolve).on('SIGTERM', resolve));
    server.close();
    server.closeAllConnections();
}

async function main() {
    const { values } = parseArgs({
        options: {
            port: { type: 'string', default: '7480' },
            paris: { type: 'string', default: 'http://127.0.0.1:7405' },
            rome: { type: 'string', default: 'http://127.0.0.1:7407' },
            help: { type: 'boolean' },
        },
    });
    if (values.help) return console.log(USAGE);
    // Only an administrator can cut a link. The user exists while this program runs, and the page never has its token.
    const user = `shared-list-${process.pid}`;
    polyarch('user', 'add', user, '--role', 'admin');
    try {
        const admin = connect(values.rome, { token: polyarch('user', 'token', user, '--write-concern', 'all') });
        const setLinks = (/** @type {boolean} */ isCut) => {
            return Promise.all(OTHERS.map((id) => (isCut ? admin.cutLink(id) : admin.healLink(id))));
        };
        await setLinks(false);
        await serve(values, setLinks);
        await setLinks(false);
    } finally {
        polyarch('user', 'remove', user);
    }
}

main().catch((error) => {
    console.error(`error: ${error.message.trim()}\n\n${USAGE}`);
    process.exitCode = 1;
});
