// The retail example as its `run` command starts it, and the parts of its page.

import assert from 'node:assert/strict';
import { execFile, spawn } from 'node:child_process';
import { once } from 'node:events';
import { readFile } from 'node:fs/promises';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import { button, region } from '../console/browser.js';
import { DEADLINE_MS, eventually } from '../console/cluster.js';

export const SHOPS = ['north', 'centre', 'south'];
const RUN = fileURLToPath(new URL('../../examples/retail/run', import.meta.url));
const BINARY = process.env.POLYARCH_BINARY;

export class Demo {
    #addresses;
    #shops;
    #process;
    output = '';

    async start(...options) {
        const child = spawn(RUN, [BINARY, '--port', 0, ...options]);
        this.#process = child;
        for (const stream of [child.stdout, child.stderr]) stream.on('data', (text) => (this.output += text));
        await once(child, 'spawn');
        const isReady = () => this.output.includes('press Ctrl-C');
        await eventually(() => isReady() || child.exitCode !== null || this.output, true);
        assert.equal(child.exitCode, null, this.output);
        this.profile = this.output.match(/POLYARCH_PROFILE=(.*)/)[1];
        this.url = this.output.match(/Open (\S+)\//)[1];
        this.#addresses = JSON.parse((await readFile(this.profile, 'utf8')).match(/nodes = (.*)/)[1]);
        this.#shops = await (await fetch(`${this.url}/shops`)).json();
    }

    /** Presses Ctrl-C, and returns the exit status. */
    async stop() {
        if (this.#process?.pid && this.#process.kill('SIGINT')) await once(this.#process, 'exit');
        return this.#process?.exitCode;
    }

    /** The address of a shop's node for commands. */
    nodeAddress(shop) {
        return this.#addresses[SHOPS.indexOf(shop)];
    }

    /** The HTTP address of a shop's node. */
    nodeUrl(shop) {
        return this.#shops[SHOPS.indexOf(shop)].url;
    }

    /** Runs a command at a shop's node, as its administrator. */
    async cli(shop, ...words) {
        const options = ['--profile', this.profile, '--node', this.nodeAddress(shop), '--timeout', `${DEADLINE_MS}ms`];
        return (await promisify(execFile)(BINARY, [...words, ...options])).stdout;
    }

    /** The keys and documents that a shop's node has. */
    async documents(shop, keyspace) {
        const lines = (await this.cli(shop, 'scan', keyspace)).split('\n').filter(Boolean);
        return lines.map((line) => line.split('\t')).map(([key, text]) => ({ key, document: JSON.parse(text) }));
    }
}

/** The column of one shop. */
export class Till {
    constructor(page, name) {
        this.name = name;
        this.section = region(page, name);
    }

    button(name) {
        return button(this.section, name);
    }

    async logIn(email, password) {
        if (email) await this.#enterCredentials(email, password);
        await this.button('Log in').click();
    }

    async register(email, password) {
        if (!(await this.button('Register').isVisible())) await this.section.getByText('Add a colleague').click();
        await this.#enterCredentials(email, password);
        await this.button('Register').click();
    }

    async cutOff() {
        await this.button('Cut off').click();
        await this.button('Reconnect').waitFor();
    }

    async reconnect() {
        await this.button('Reconnect').click();
        await this.button('Cut off').waitFor();
    }

    async enterOrder(note, quantities) {
        for (const [product, quantity] of Object.entries(quantities)) {
            await this.section.getByLabel(`Quantity of ${product}`).fill(String(quantity));
        }
        await this.section.getByLabel('Note').fill(note);
    }

    async sell(note, quantities) {
        await this.enterOrder(note, quantities);
        await this.button('Sell').click();
        await this.order(note).waitFor();
        await eventually(() => this.section.getByLabel('Note').inputValue(), '');
    }

    order(note) {
        return this.section.getByRole('article').filter({ hasText: note });
    }

    async pay(note) {
        await button(this.order(note), 'Take payment').click();
        await this.order(note).getByText('Paid', { exact: true }).waitFor();
    }

    discount(note) {
        return button(this.order(note), '10 % off').click();
    }

    pack(note, product) {
        return button(this.order(note).locator('form', { hasText: product }), 'Pack').click();
    }

    /** Waits for the stock of coffee, honey and teapots. */
    expectStock(...expected) {
        return this.#expect('output', expected);
    }

    expectOrders(...notes) {
        return this.#expect('.note', notes);
    }

    expectChanges(...changes) {
        return this.#expect('.changes li span', changes);
    }

    expectMessages(...messages) {
        return this.#expect('[role=alert], [role=status]', messages);
    }

    #expect(selector, texts) {
        return eventually(() => this.section.locator(selector).allInnerTexts(), texts);
    }

    async #enterCredentials(email, password) {
        await this.section.getByLabel('E-mail address').fill(email);
        await this.section.getByLabel('Password').fill(password);
    }
}

/** Opens the page, logs in at each shop, and returns their columns. */
export async function openShops(page, demo) {
    page.setDefaultTimeout(DEADLINE_MS);
    await page.goto(demo.url);
    const tills = SHOPS.map((name) => new Till(page, name));
    for (const till of tills) await till.logIn();
    for (const till of tills) await till.expectStock('40 left', '25 left', '3 left');
    return tills;
}
