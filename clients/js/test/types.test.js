// Ordinary TypeScript compiles against the installed package.

import assert from 'node:assert/strict';
import { rmSync, writeFileSync } from 'node:fs';
import { it } from 'node:test';
import ts from 'typescript';

const PROGRAM = `
import { bytes, connect, type JsonObject, type Siblings, text, type Values } from 'polyarch';

interface Step { id: string; done: boolean }
interface Job { checklist: Step[]; current?: Step; note: string }
declare const checklist: Step[];
declare const untyped: JsonObject;
declare const photo: Uint8Array;

const db = connect('http://127.0.0.1:1');
const jobs = db.documents<Job>('doc');
await jobs.patch('k', { checklist, current: { done: true }, note: null });
await jobs.patch('k', untyped);
await db.documents('doc').patch('k', { checklist });
await jobs.set('k', '/checklist', checklist);
await jobs.resolve('k', { '/checklist': () => checklist });
await jobs.completeRemnants('k', { '/checklist': checklist });
db.batch().patch(jobs, 'k', { checklist }).setField(jobs, 'k', '/current', checklist[0]);
// @ts-expect-error: an array would replace the document.
await jobs.patch('k', checklist);
// @ts-expect-error: so would a date.
await jobs.patch('k', new Date());

const files = db.values('lww');
await files.put('k', photo);
db.batch().put(files, 'k', photo);
new Blob([(await files.get('k'))!, ...(await db.siblings('mv', bytes).get('k'))]);
const carts = db.siblings('mv', text);
const read = await carts.siblings('k');
await carts.resolve(read, read.values.join());
db.batch().put(carts, 'k', '', { context: read.context, ttl: 1 }).delete(carts, 'other', { replace: true });
await Promise.all(['k'].map(carts.delete, carts));
await carts.resolve({ key: 'k', values: [], context: read.context }, String(read.deletes.length));
await Promise.all(['k'].map(files.delete, files));
db.batch().put(files, 'k', photo, { replace: true }).delete(jobs, 'k', { replace: true });
// @ts-expect-error: only siblings have contexts.
db.batch().put(files, 'k', photo, { context: read.context });
export const released: [Values<Uint8Array>, Siblings<Uint8Array>, Values<string>] =
    [files, db.siblings('mv'), db.values('lww', text)];
`;

it('interfaces can be written as fields, and bytes that were read make a Blob', (context) => {
    const file = 'program.mts';
    writeFileSync(file, PROGRAM);
    context.after(() => rmSync(file));
    const options = { strict: true, module: ts.ModuleKind.NodeNext, types: [], skipLibCheck: true };
    const errors = ts.getPreEmitDiagnostics(ts.createProgram([file], options));
    assert.equal(ts.formatDiagnostics(errors, ts.createCompilerHost(options)), '');
});
