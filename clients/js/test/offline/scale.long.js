// Measures examples/jobs with 20,000 stored documents. It asserts the behaviour, and prints the times.
/* global document, MutationObserver */

import assert from 'node:assert/strict';
import { it } from 'node:test';
import { Example, expectStatus, SAVED } from './example.js';

const DOCUMENTS = 20_000;

function summary(times) {
    const sorted = times.sort((one, other) => one - other).map((time) => time.toFixed(1));
    return `median ${sorted[sorted.length >> 1]} ms, maximum ${sorted.at(-1)} ms, of ${sorted.length}`;
}

function recordFirstJob() {
    globalThis.openedMs = new Promise((resolve) => {
        const observer = new MutationObserver(() => document.querySelector('article') && resolve(performance.now()));
        observer.observe(document, { childList: true, subtree: true });
    });
}

/** React renders in a microtask, so no frame can come between the click and the new number. */
async function click() {
    const startMs = performance.now();
    document.querySelector('[aria-label="Use Gasket"]').click();
    await Promise.resolve();
    return [document.querySelector('output').innerText, performance.now() - startMs];
}

it('a page with 20,000 documents opens offline, and shows an edit before the next frame', async (context) => {
    const example = new Example();
    context.after(() => example.remove());
    await example.start();
    const job = { note: 'Annual service. '.repeat(8), checklist: ['Clean the filter'], parts: { Gasket: 2, Valve: 1 } };
    const entry = (_, index) => [`red/job-${index}`, { ...job, title: `Job ${index}` }];
    await example.jobsAt(1).putMany(Array.from({ length: DOCUMENTS - 2 }, entry));
    const page = await example.visit('ada');
    await expectStatus(page, SAVED);
    await page.evaluate('navigator.serviceWorker.ready');
    await example.stop();

    await page.addInitScript(recordFirstJob);
    const opening = [];
    for (let round = 0; round < 5; round++) {
        await page.reload();
        opening.push(await page.evaluate('openedMs'));
        await page.getByText(`More of ${DOCUMENTS}`).waitFor();
    }
    const editing = [];
    for (let round = 1; round <= 51; round++) {
        const [shown, timeMs] = await page.evaluate(click);
        assert.equal(shown, String(round));
        editing.push(timeMs);
    }
    context.diagnostic(`from the navigation to the first job: ${summary(opening)}`);
    context.diagnostic(`from a click to the new layout: ${summary(editing)}`);
});
