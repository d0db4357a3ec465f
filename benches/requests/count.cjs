// Counts the instructions that a node spends on Redis requests, registers and documents. See benches/profiling.md.

const fs = require('node:fs');
const path = require('node:path');
const { parseArgs } = require('node:util');

const { DOCUMENT_CASES, documentLoad } = require('./documents.cjs');
const { recordJobs } = require('./jobs.cjs');
const { profile, withNode } = require('./node.cjs');
const { REGISTER_CASES, registerLoad } = require('./registers.cjs');
const { send } = require('./resp.cjs');

const USAGE = `Usage: node benches/requests/count.cjs [OPTION...] BINARY...

Prints the instructions per operation of each polyarch binary, and their change from the first. Needs valgrind.

  --case NAME         set, lpush, zadd, job, lww-put, lww-get, mv-put, mv-get, doc-list, doc-list-values, doc-reject,
                      doc-get, doc-patch, doc-put or doc-put-json; can be repeated (default: all). A job needs BullMQ in
                      NODE_PATH.
  --commands NUMBER   the commands that are counted (default: 10240)
  --jobs NUMBER       the jobs that are counted (default: 200)
  --documents NUMBER  the documents that are counted (default: 600)
  --check             fails if a count exceeds that in benches/profiling.md by a tenth
  --profiles DIR      keeps callgrind's profiles in DIR, as CASE.N.out for the Nth binary`;

const CONNECTIONS = 16;
const BATCH = 16;
const VALUE = 'x'.repeat(100);
/** The request for a member with a name and a number. */
const COMMANDS = {
    set: (name) => ['SET', `key:${name}`, VALUE],
    lpush: () => ['LPUSH', 'list', VALUE],
    zadd: (name, number) => ['ZADD', 'sorted', (number * 7919) % 100_000, `element:${name}`],
};
const CASES = [...Object.keys(COMMANDS), 'job', ...REGISTER_CASES, ...DOCUMENT_CASES];

/** @typedef {import('./node.cjs').Load} Load */

/**
 * Half of the counted commands have a new key or member.
 * @param {string} name
 * @param {number} operations
 * @returns {Load}
 */
function commandLoad(name, operations) {
    const members = Math.ceil(1.5 * operations);
    const round = (first) => async (node) => {
        const shares = Array.from({ length: CONNECTIONS }, () => []);
        for (let number = first; number < first + operations; number++) {
            const member = String(number % members).padStart(12, '0');
            shares[number % CONNECTIONS].push(COMMANDS[name](member, number));
        }
        await Promise.all(shares.map((requests) => send(node.redisPort, requests, BATCH)));
    };
    return { operations, prepare: round(0), measured: round(operations) };
}

/**
 * @param {string} binary The node with which BullMQ's requests are recorded.
 * @param {number} operations
 * @returns {Promise<Load>}
 */
function jobLoad(binary, operations) {
    return withNode(binary, [], async (node) => {
        const first = await recordJobs(node.redisPort, Math.ceil(operations / 10));
        const second = await recordJobs(node.redisPort, operations);
        return {
            operations,
            prepare: ({ redisPort }) => send(redisPort, [...first.loads, ...second.loads, ...first.calls], BATCH),
            measured: ({ redisPort }) => send(redisPort, second.calls, BATCH),
        };
    });
}

/**
 * @param {number[]} counts
 * @returns {string[]}
 */
function cells([first, ...others]) {
    const change = (count) => `${count >= first ? '+' : ''}${(100 * (count / first - 1)).toFixed(1)} %`;
    return [String(first), ...others.map((count) => `${count} (${change(count)})`)];
}

/**
 * @param {string} option
 * @param {string} text
 * @returns {number}
 */
function positive(option, text) {
    if (!/^[1-9]\d*$/.test(text)) throw new Error(`${option} needs a positive number, not \`${text}\``);
    return Number(text);
}

/**
 * @param {string} name
 * @param {number} count
 * @returns {void}
 */
function check(name, count) {
    const page = fs.readFileSync(path.join(__dirname, '../profiling.md'), 'utf8');
    const row = page.split('\n').find((line) => line.startsWith(`| \`${name}\` |`));
    const saved = Number(row?.split('|').at(-2).replaceAll(',', ''));
    if (count < 1.1 * saved) return;
    console.error(`error: \`${name}\` takes ${count} instructions, and the saved count is ${saved}`);
    process.exitCode = 1;
}

/** @returns {Promise<void>} */
async function main() {
    const { values, positionals } = parseArgs({
        allowPositionals: true,
        options: {
            case: { type: 'string', multiple: true, default: CASES },
            commands: { type: 'string', default: '10240' },
            jobs: { type: 'string', default: '200' },
            documents: { type: 'string', default: '600' },
            profiles: { type: 'string' },
            check: { type: 'boolean' },
            help: { type: 'boolean', short: 'h' },
        },
    });
    if (values.help) return console.log(USAGE);
    if (positionals.length === 0) throw new Error(`no binary is given\n\n${USAGE}`);
    const unknown = values.case.find((name) => !CASES.includes(name));
    if (unknown !== undefined) throw new Error(`there is no case \`${unknown}\`; the cases are ${CASES.join(', ')}`);
    const commands = positive('--commands', values.commands);
    const jobs = positive('--jobs', values.jobs);
    const documents = positive('--documents', values.documents);
    const binaries = positionals.map((binary) => fs.realpathSync(binary));
    if (values.profiles !== undefined) fs.mkdirSync(values.profiles, { recursive: true });

    const loadOf = async (name) => {
        if (name === 'job') return jobLoad(binaries[0], jobs);
        if (REGISTER_CASES.includes(name)) return registerLoad(name);
        return DOCUMENT_CASES.includes(name) ? documentLoad(name, documents) : commandLoad(name, commands);
    };

    console.log(`| case | ${positionals.join(' | ')} |\n|---|${'---:|'.repeat(binaries.length)}`);
    for (const name of values.case) {
        const load = await loadOf(name);
        const counts = [];
        for (const binary of binaries) {
            const text = await profile(binary, load);
            const total = /^(?:summary|totals): (\d+)/m.exec(text);
            if (total === null) throw new Error("callgrind's profile has no total");
            counts.push(Math.round(Number(total[1]) / load.operations));
            if (values.profiles !== undefined) {
                fs.writeFileSync(path.join(values.profiles, `${name}.${counts.length}.out`), text);
            }
        }
        console.log(`| \`${name}\` | ${cells(counts).join(' | ')} |`);
        if (values.check) check(name, Math.max(...counts));
    }
}

main().catch((error) => {
    console.error(`error: ${error.message}`);
    // A failed worker of BullMQ would reconnect forever.
    process.exit(1);
});
