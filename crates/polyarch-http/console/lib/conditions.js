// The text of a filter, such as `/customer=ada /total>=100`. Values stay JSON text, so that numbers are not rounded.

/** Single quotes group text as in a shell. Double quotes enclose a JSON string, and remain. */
const WORD = /(?:'[^']*'|"(?:[^"\\]|\\.)*"|\S)+/g;
const QUOTED = /'([^']*)'|"(?:[^"\\]|\\.)*"/g;
const COMPARISON = /^(\/.*?)(<>|==|!=|<=|>=|\^=|@=|=|<|>)(.*)$/s;
/** The operators that the command line writes as words, in quotes. */
const WORDS = /^(\/[^=<>]*?) (?:(exists|absent|mistyped)|(one-of|starts-with) (.*))$/s;
/** @type {Record<string, string>} */
const OPERATORS = {
    '=': 'eq',
    '==': 'eq',
    '!=': 'ne',
    '<>': 'ne',
    '<': 'lt',
    '<=': 'lte',
    '>': 'gt',
    '>=': 'gte',
    '^=': 'prefix',
    '@=': 'in',
};

/**
 * The conditions of a filter, as the text of a JSON array. Throws an error that names the first invalid condition.
 * @param {string} filter
 */
export function conditionsJson(filter) {
    const words = filter.match(WORD) ?? [];
    const unquoted = words.map((word) => word.replace(QUOTED, (string, inner) => inner ?? string));
    return `[${unquoted.map(conditionJson).join(',')}]`;
}

/**
 * Whether a filter reads this text as a JSON value, and not as a string.
 * @param {string} text
 */
export function isJson(text) {
    try {
        JSON.parse(text);
        return true;
    } catch {
        return false;
    }
}

/** @param {string} word */
function conditionJson(word) {
    const words = WORDS.exec(word);
    if (words) return wordsJson(word, words);
    const comparison = COMPARISON.exec(word);
    if (comparison) {
        const [, path, sign, text] = comparison;
        if (/^[=<>~]/.test(text)) throw new Error(`\`${word}\` has no known operator. Use =, !=, <, <=, > or >=.`);
        const op = OPERATORS[sign];
        return `{"path":${JSON.stringify(path)},"op":"${op}","value":${valueJson(word, op, text)}}`;
    }
    if (word.startsWith('/')) return JSON.stringify({ path: word, op: 'exists' });
    if (/^!\/[^=<>]*$/.test(word)) return JSON.stringify({ path: word.slice(1), op: 'absent' });
    throw new Error(`\`${word}\` is not a condition. Write a path, an operator and a value without spaces, ` +
        'such as `/total>=100` or `/name="Ada Lovelace"`.');
}

/** @type {(word: string, match: string[]) => string} */
function wordsJson(word, [, path, test, operator, text]) {
    if (test) return JSON.stringify({ path, op: test });
    const start = `{"path":${JSON.stringify(path)}`;
    if (operator === 'starts-with') return `${start},"op":"prefix","value":${valueJson(word, 'prefix', text)}}`;
    const values = text.startsWith('[') ? text : `[${text.split(',').map((one) => valueJson(word, 'eq', one))}]`;
    return `${start},"op":"in","value":${valueJson(word, 'in', values)}}`;
}

/** @type {(word: string, op: string, text: string) => string} */
function valueJson(word, op, text) {
    if (text === '') throw new Error(`\`${word}\` has no value. Write the empty string as \`""\`.`);
    if (text.startsWith('"') && !isJson(text)) throw new Error(`\`${word}\` has an invalid JSON string.`);
    if (op === 'in' && !(text.startsWith('[') && isJson(text))) {
        throw new Error(`\`${word}\` needs a JSON array without spaces, such as \`["new","paid"]\`.`);
    }
    const isString = op === 'prefix' ? !text.startsWith('"') : !isJson(text);
    return isString ? JSON.stringify(text) : text;
}
