// Collections of a million elements, and databases of a million keys. Run it with `.ci/console --long BINARY`.

import assert from 'node:assert/strict';
import { after, before, describe } from 'node:test';
import { button, launch, link, region } from './browser.js';
import { Cluster, eventually } from './cluster.js';
import { closed, confirm, dataPath, look, scenarios, see } from './scenario.js';

const MILLION = 1_000_000;
const BATCH = 5000;
/** The console must not read a large part of the data, however long that would take on this machine. */
const RESPONSE_BYTES_MAX = 1 << 20;

const cluster = new Cluster(process.env.POLYARCH_BINARY);
let browser;
const scenario = scenarios(cluster, () => browser);
const padded = (number) => String(number).padStart(6, '0');

/** Runs a Lua statement for each number `n` below a million, whose six digits are `text`. */
async function fill(database, statement) {
    const script = `for n = ARGV[1] + 0, ARGV[2] - 1 do local text = string.format('%06d', n) ${statement} end`;
    for (let first = 0; first < MILLION; first += BATCH) {
        await cluster.redis(`SELECT ${database}`, `EVAL "${script}" 0 ${first} ${first + BATCH}`);
    }
}

/** Returns a function that checks the size of all responses with data. */
function watchTraffic(page) {
    let bytes = 0;
    page.on('response', (response) => {
        if (/\/keys\?|\/elements$/.test(response.url())) bytes += Number(response.headers()['content-length']);
    });
    return () => assert.ok(bytes > 0 && bytes < RESPONSE_BYTES_MAX, `${bytes} bytes`);
}

describe('the console with a million', () => {
    before(async () => {
        await cluster.start(['only']);
        browser = await launch();
    });
    after(() => Promise.all([browser?.close(), cluster.remove()]));

    for (const database of [0, 15]) {
        const keyspace = `redis-${database}`;
        for (const [type, command, arguments_, start] of [
            ['list', 'RPUSH', 'text', 'Go to index'],
            ['hash', 'HSET', 'text, text', 'Go to field'],
        ]) {
            scenario(`elements of a ${type} in ${keyspace}`, async (open) => {
                await fill(database, `redis.call('${command}', '${type}', ${arguments_})`);
                const page = await open(1, dataPath({ keyspace, key: type }), 'admin');
                const checkTraffic = watchTraffic(page);
                await see(region(page, type), /1,000,000 (elements|fields)/);
                await button(region(page, type), 'Next').click();
                await see(page, padded(25));
                await page.getByLabel(start).fill(padded(MILLION - 2));
                await button(page, 'Go').click();
                await eventually(() => page.locator('.elements tbody tr').count(), 2);
                await see(page, padded(MILLION - 1));
                checkTraffic();
                await look(page, `million-${keyspace}-${type}`);
                await button(page, 'Delete').click();
                await confirm(page, 'Delete');
                await closed(page);
                await see(page, 'This key does not exist');
            });
        }

        scenario(`keys in ${keyspace}`, async (open) => {
            await fill(database, "redis.call('SET', 'user:' .. text:sub(1, 2) .. ':' .. text, n)");
            const page = await open(1, dataPath({ keyspace }), 'admin');
            const checkTraffic = watchTraffic(page);
            await link(page, 'user:').click();
            await link(page, '49:').waitFor();
            await button(page, 'Next').click();
            await link(page, '99:').click();
            await see(link(page, '990000'), 'string · 6 B');
            await button(page, 'Next').click();
            await link(page, '990050').waitFor();
            await page.getByLabel('Key prefix').fill('999999');
            await eventually(() => page.locator('.keys a code').allTextContents(), ['999999']);
            checkTraffic();
        });
    }
});
