// The public names of an installed package, from its type declarations.
// `node test/names.js PATH/dist/index.d.ts` prints them, for the fixture of a release.

import { fileURLToPath } from 'node:url';
import ts from 'typescript';

const { SymbolFlags } = ts;

/** Lines such as `value connect`, `type Client` and `member ConnectOptions.token`, including inherited members. */
export function publicNames(declarations) {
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
    }
    return names.sort();
}

if (process.argv[1] === fileURLToPath(import.meta.url)) console.log(publicNames(process.argv[2]).join('\n'));
