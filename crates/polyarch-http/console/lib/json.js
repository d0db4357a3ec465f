// JSON layout and comparison. Both work on tokens, because `JSON.parse` rounds integers beyond 2^53.

const TOKEN = /"[^"\\]*(?:\\.[^"\\]*)*"|\{\s*\}|\[\s*\]|[{}[\],:]|[^\s{}[\],:]+/g;
/** Longer or deeper values are treated as plain text. */
const LENGTH_MAX = 100_000;
const DEPTH_MAX = 32;

/**
 * Indents JSON text. Other text is returned unchanged.
 * @param {string} text
 */
export function indented(text) {
    const pieces = tokenize(text)?.map(({ token, depth }) => {
        const newline = `\n${'  '.repeat(depth)}`;
        if ('{[,'.includes(token)) return token + newline;
        if ('}]'.includes(token)) return newline + token;
        return token === ':' ? ': ' : token;
    });
    return pieces?.join('') ?? text;
}

/**
 * The leaves of a JSON object by their JSON Pointers, or null for any other text. An array is one leaf.
 * @param {string} text
 */
export function leaves(text, lengthMax = LENGTH_MAX) {
    const tokens = tokenize(text, lengthMax);
    if (tokens?.[0].token !== '{') return null;
    /** @type {Map<string, string>} */
    const found = new Map();
    /** @type {string[]} */
    const path = [];
    for (let at = 0; at < tokens.length; at++) {
        const { token, depth } = tokens[at];
        if (token !== ':') continue;
        path.splice(depth - 1, Infinity, JSON.parse(tokens[at - 1].token).replaceAll('~', '~0').replaceAll('/', '~1'));
        let leaf = tokens[++at].token;
        if (leaf === '{') continue;
        while (tokens[at].depth > depth) leaf += tokens[++at].token;
        found.set(`/${path.join('/')}`, leaf);
    }
    return found;
}

/**
 * The texts of the members of a JSON object by their names, or those of the elements of an array by their indexes.
 * @param {string} text Valid JSON.
 */
export function parts(text) {
    /** @type {Map<string, string>} */
    const found = new Map();
    let depth = 0;
    let start = 0;
    /** @type {string | undefined} */
    let name;
    for (const { 0: token, index } of text.matchAll(TOKEN)) {
        if (depth === 1 && token === ':') name = JSON.parse(text.slice(start, index));
        if (depth === 1 && ',}]'.includes(token)) found.set(name ?? `${found.size}`, text.slice(start, index).trim());
        if (depth === 0 || (depth === 1 && ':,'.includes(token))) start = index + 1;
        depth += Number('{['.includes(token)) - Number('}]'.includes(token));
    }
    return found;
}

/**
 * The tokens of JSON text, each with the nesting depth after it.
 * @param {string} text
 */
function tokenize(text, lengthMax = LENGTH_MAX) {
    if (text.length > lengthMax) return null;
    try {
        JSON.parse(text);
    } catch {
        return null;
    }
    let depth = 0;
    const tokens = Array.from(text.matchAll(TOKEN), ([token]) => {
        depth += Number('{['.includes(token)) - Number('}]'.includes(token));
        return { token, depth };
    });
    return tokens.some((token) => token.depth > DEPTH_MAX) ? null : tokens;
}
