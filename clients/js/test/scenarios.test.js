// The fault scenarios of clients/scenarios.json, which the other clients run too.

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { after, before, describe, it } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { connect, OutcomeUnknownError, text } from 'polyarch';
import { Cluster, DEADLINE_MS, eventually, IDS } from './cluster.js';
import { startRelay } from './proxy.js';

const { scenarios } = JSON.parse(readFileSync(`${process.env.POLYARCH_REPOSITORY}/clients/scenarios.json`, 'utf8'));
const ERRORS = {
    OutcomeUnknownError: 'outcome-unknown',
    SessionBehindError: 'session-behind',
    UnavailableError: 'unavailable',
};
/** A relay accepts connections for a killed node, so only the scenarios with these steps have one. */
const RELAYED_STEPS = ['slow', 'lose_response', 'connections'];

/** One run of a scenario, with a method for each step. */
class Run {
    line = { connections: 0 };
    #cluster;
    #key;
    #db;
    #failed;
    #paused = new Set();
    #cut = new Set();

    constructor(cluster, key) {
        this.#cluster = cluster;
        this.#key = key;
    }

    async play(context, { nodes, timeout_ms: timeoutMs, steps }) {
        const isRelayed = steps.some((step) => RELAYED_STEPS.includes(step.do));
        const urls = nodes.map((id) => this.#cluster.urls[id - 1]);
        const reach = (url) => (isRelayed ? startRelay(context, url, this.line) : url);
        this.#db = connect(await Promise.all(urls.map(reach)), { timeoutMs });
        for (const step of steps) {
            const call = () => this[step.do](step);
            if (!step.error) {
                await call();
                continue;
            }
            const error = await call().then(() => assert.fail(`${step.do} succeeded`), (error) => error);
            assert.ok(step.error.includes(ERRORS[error.name]), error);
            this.#failed = { error, call };
        }
    }

    async undo() {
        for (const node of this.#paused) this.resume({ node });
        await Promise.all(IDS.filter((id) => !this.#cluster.isRunning(id)).map((node) => this.start({ node })));
        for (const node of this.#cut) await this.#cluster.setLinks(node, 'heal');
        for (const node of IDS) await this.#cluster.expectLinks(node, IDS.length - 1);
        await this.#cluster.confirm();
    }

    async increment({ times = 1 }) {
        await Promise.all(Array.from({ length: times }, () => this.#db.counters('counter').add(this.#key, 1)));
    }

    async put({ bytes }) {
        await this.#db.values('lww', text).put(this.#key, 'x'.repeat(bytes));
    }

    async count({ value }) {
        const count = await this.#db.counters('counter').get(this.#key);
        assert.equal(count, BigInt(value));
    }

    async retry() {
        const { error, call } = this.#failed;
        const repeat = error instanceof OutcomeUnknownError ? () => error.retry() : call;
        await repeat();
    }

    reset_session() {
        this.#db.resetSession();
    }

    async served_by({ node }) {
        const url = `${this.#cluster.urls[node - 1]}/v1/keyspaces/lww/keys/${this.#key}`;
        const writer = async () => {
            await this.put({ bytes: 1 });
            const response = await fetch(url, { headers: { 'Polyarch-Token': this.#db.sessionToken } });
            return (await response.json()).siblings?.[0].server_id;
        };
        await eventually(writer, node);
    }

    async replicated() {
        const options = { session: this.#db.sessionToken, timeoutMs: DEADLINE_MS };
        for (const id of IDS.filter((one) => this.#cluster.isRunning(one))) {
            await connect(this.#cluster.urls[id - 1], options).counters('counter').get(this.#key);
        }
    }

    connections({ max }) {
        assert.ok(this.line.connections > 0 && this.line.connections <= max, `${this.line.connections} connections`);
    }

    idle({ ms }) {
        return sleep(ms);
    }

    kill({ node }) {
        return this.#cluster.kill(node);
    }

    start({ node }) {
        return this.#cluster.serve(node);
    }

    pause({ node }) {
        this.#paused.add(node);
        return this.#cluster.pause(node);
    }

    resume({ node }) {
        this.#paused.delete(node);
        this.#cluster.signal(node, 'SIGCONT');
    }

    cut({ node }) {
        this.#cut.add(node);
        return this.#cluster.setLinks(node, 'cut');
    }

    slow({ bytes_per_second: bytesPerSecond }) {
        this.line.bytesPerSecond = bytesPerSecond;
    }

    lose_response() {
        this.line.losesResponse = true;
    }
}

describe('the shared scenarios', () => {
    const cluster = new Cluster();
    before(async () => {
        await cluster.start();
        await cluster.separate();
    });
    after(() => cluster.remove());

    for (const [index, scenario] of scenarios.filter(({ clients }) => clients.includes('javascript')).entries()) {
        it(scenario.name, async (context) => {
            const run = new Run(cluster, `scenario-${index}`);
            try {
                await run.play(context, scenario);
                assert.ok(!run.line.losesResponse, 'no response was lost');
            } finally {
                await run.undo();
            }
        });
    }
});
