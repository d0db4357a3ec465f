// Responses that a proxy has compressed.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer } from 'node:http';
import { it } from 'node:test';
import { gzipSync } from 'node:zlib';
import { connect } from 'polyarch';

it('a read accepts gzip, and is repeated after a truncated body', async (context) => {
    const body = gzipSync(JSON.stringify({ members: ['/é'] }));
    const accepted = [];
    const server = createServer((request, response) => {
        accepted.push(request.headers['accept-encoding']);
        response.writeHead(200, { 'Content-Type': 'application/json', 'Content-Encoding': 'gzip' });
        response.end(accepted.length === 1 ? body.subarray(0, 15) : body);
    });
    await once(server.listen(0, '127.0.0.1'), 'listening');
    context.after(() => server.close().closeAllConnections());
    assert.deepEqual(await connect(`http://127.0.0.1:${server.address().port}`).requiredMembers('doc'), ['/é']);
    assert.deepEqual(new Set(accepted), new Set(['gzip']));
});
