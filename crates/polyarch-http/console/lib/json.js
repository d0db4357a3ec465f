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
        path.splice(depth - 1, Infinity, escapedName(JSON.parse(tokens[at - 1].token)));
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
 * The texts of the values on the way to a path, as far as a document has them. The first is the document.
 * @param {string} text Valid JSON.
 * @param {string} path It can name elements, as `/items/~[id]"a"/note` does.
 */
export function textsAlong(text, path) {
    const texts = [text.trim()];
    for (const part of path.split('/').slice(1)) {
        const inner = children(texts[texts.length - 1], formOf(part)).get(part);
        if (inner === undefined) break;
        texts.push(inner);
    }
    return texts;
}

/**
 * The texts of an object's members, or of an array's elements, by their parts of a path.
 * @param {string} text Valid JSON.
 * @param {string} form See `formOf`.
 * @returns {Map<string, string>}
 */
export function children(text, form) {
    if (!text.startsWith(form ? '[' : '{')) return new Map();
    const idPart = form.slice(2, -1).replaceAll('~2', ']');
    return new Map([...parts(text)].map(([name, child]) => {
        if (!form) return [escapedName(name), child];
        const id = idPart ? children(child, '').get(idPart) : child;
        return [form + escapedName(id ?? ''), child];
    }));
}

/**
 * What a part of a path begins with: `~[id]` in a list with that id member, `~[]` in a set, and nothing in an object.
 * @param {string} part
 */
export function formOf(part) {
    return /^~\[[^\]]*\]/.exec(part)?.[0] ?? '';
}

/** @param {string} part */
export function unescapedName(part) {
    return part.replaceAll('~1', '/').replaceAll('~0', '~');
}

/** @param {string} text */
export function isJson(text) {
    try {
        JSON.parse(text);
        return true;
    } catch {
        return false;
    }
}

/** @param {string} name */
function escapedName(name) {
    return name.replaceAll('~', '~0').replaceAll('/', '~1');
}

/**
 * The tokens of JSON text, each with the nesting depth after it.
 * @param {string} text
 */
function tokenize(text, lengthMax = LENGTH_MAX) {
    if (text.length > lengthMax || !isJson(text)) return null;
    let depth = 0;
    const tokens = Array.from(text.matchAll(TOKEN), ([token]) => {
        depth += Number('{['.includes(token)) - Number('}]'.includes(token));
        return { token, depth };
    });
    return tokens.some((token) => token.depth > DEPTH_MAX) ? null : tokens;
}
