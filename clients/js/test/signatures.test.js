// Generates the signatures in the client's page from the installed package. `UPDATE_REFERENCE=1` writes them.

import assert from 'node:assert/strict';
import { readFileSync, writeFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { it } from 'node:test';
import ts from 'typescript';

const PAGE = `${process.env.POLYARCH_REPOSITORY}/docs/clients/javascript.md`;
const BLOCK = /(?<=^```ts\n)[^]*?(?=^```)/m;
/** A program creates no instance of a class itself, and each error has a `name`. */
const OMITTED_MEMBER = /^ +(#private|private |protected |constructor\(|name: string;)/;

/** `connect` and the other functions, then the classes, then the other declarations. */
function rank(node) {
    if (ts.isFunctionDeclaration(node)) return node.name.text === 'connect' ? 0 : 1;
    return ts.isClassDeclaration(node) ? 2 : 3;
}

function exportedDeclarations(file) {
    const program = ts.createProgram([file], { module: ts.ModuleKind.NodeNext, noLib: true, types: [] });
    const checker = program.getTypeChecker();
    const symbols = checker.getExportsOfModule(checker.getSymbolAtLocation(program.getSourceFile(file)));
    symbols.sort((one, other) => (one.name < other.name ? -1 : 1));
    const nodes = symbols.flatMap((symbol) => checker.getAliasedSymbol(symbol).declarations);
    return nodes.sort((one, other) => rank(one) - rank(other));
}

function textOf(node) {
    const statement = ts.isVariableDeclaration(node) ? node.parent.parent : node;
    const printer = ts.createPrinter({ removeComments: true });
    const printed = printer.printNode(ts.EmitHint.Unspecified, statement, node.getSourceFile());
    const lines = printed.replace(/^export (declare )?/, '').split('\n');
    const kept = ts.isClassDeclaration(node) ? lines.filter((line) => !OMITTED_MEMBER.test(line)) : lines;
    const onOneLine = (_, elements) => `[${elements.replace(/\n +/g, ' ')}]`;
    return kept.join('\n').replace('{\n}', '{}').replace(/\[\n +([^]*?)\n +\]/g, onOneLine);
}

it('the signatures in the manual are current', () => {
    const file = createRequire(import.meta.url).resolve('polyarch').replace(/\.js$/, '.d.ts');
    const generated = `${exportedDeclarations(file).map(textOf).join('\n')}\n`;
    const read = () => readFileSync(PAGE, 'utf8');
    if (process.env.UPDATE_REFERENCE !== undefined) writeFileSync(PAGE, read().replace(BLOCK, () => generated));
    assert.equal(read().match(BLOCK)[0], generated, 'run .ci/js-client with UPDATE_REFERENCE=1');
});
