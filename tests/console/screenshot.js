// Writes docs/clients/console.png: five nodes under a light load, with one cut link.
// Run `.ci/console --screenshot BINARY`.

import { setTimeout as sleep } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import { launch, logIn, openPage, region } from './browser.js';
import { Cluster } from './cluster.js';

const LOAD_MS = 120_000;
const WIDTH = 1120;

const cluster = new Cluster(process.env.POLYARCH_BINARY);
const browser = await launch();
try {
    await cluster.start(['frankfurt', 'singapore', 'sydney', 'oregon', 'virginia']);
    await cluster.api(1, 'POST', '/links/2/cut');
    const context = await browser.newContext({ viewport: { width: WIDTH, height: 900 } });
    const page = await openPage(context, cluster.url(1), []);
    await logIn(page, 'admin');
    await Promise.all(cluster.ids.map(writeOrders));
    const { y: height } = await region(page, 'Members').boundingBox();
    const path = fileURLToPath(new URL('../../docs/clients/console.png', import.meta.url));
    await page.screenshot({ path, clip: { x: 0, y: 0, width: WIDTH, height } });
    console.log(`Wrote ${path}`);
} finally {
    await Promise.all([browser.close(), cluster.remove()]);
}

async function writeOrders(id) {
    const end = Date.now() + LOAD_MS;
    for (let batch = 0; Date.now() < end; batch++) {
        const edit = (_, line) => ({ keyspace: 'mv', key: `order/${id}/${batch}/${line}`, value: 'new' });
        await cluster.write(id, ...Array.from({ length: 5 }, edit));
        await sleep(120 + 40 * Math.sin(Date.now() / 9000 + id / 2));
    }
}
