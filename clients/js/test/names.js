// The public names of an installed package, from its type declarations.
// `node test/names.js` prints them, for the fixture of a release.

import { createRequire } from 'node:module';
import { fileURLToPath } from 'node:url';
import ts from 'typescript';

const { SymbolFlags } = ts;

/** The names of all entry points. Except for the main one, a line ends with the entry point. */
export function publicNames() {
    return ['polyarch', 'polyarch/offline', 'polyarch/react', 'polyarch/testing'].flatMap((entry) => {
        const names = namesIn(createRequire(import.meta.url).resolve(entry).replace(/\.js$/, '.d.ts'));
        return entry === 'polyarch' ? names : names.map((name) => `${name} ${entry}`);
    });
}

/** Lines such as `value connect`, `type Client` and `member ConnectOptions.token`, including inherited members. */
function namesIn(declarations) {
    const program = ts.createProgram([declarations], { module: ts.ModuleKind.NodeNext, noLib: true, types: [] });
    const checker = program.getTypeChecker();
    const names = [];
    const module = checker.getSymbolAtLocation(program.getSourceFile(declarations));
    for (const exported of checker.getExportsOfModule(module)) {
        const { name } = exported;
        const symbol = exported.flags & SymbolFlags.Alias ? checker.getAliasedSymbol(exported) : exported;
        const isTypeOnly = exported.declarations.some(ts.isTypeOnlyExportDeclaration);
        if (symbol.flags & SymbolFlags.Value && !isTypeOnly) names.push(`value ${name}`);
        if (symbol.flags & SymbolFlags.Type) names.push(`type ${name}`);
        if (symbol.flags & (SymbolFlags.Class | SymbolFlags.Interface)) {
            const members = checker.getPropertiesOfType(checker.getDeclaredTypeOfSymbol(symbol));
            names.push(...members.filter((one) => one.name !== '#private').map((one) => `member ${name}.${one.name}`));
        }
        if (symbol.flags & SymbolFlags.Class && !isTypeOnly) {
            for (const key of symbol.exports.keys()) if (key !== 'prototype') names.push(`static ${name}.${key}`);
        }
    }
    return names.sort();
}

if (process.argv[1] === fileURLToPath(import.meta.url)) console.log(publicNames().join('\n'));
