// The types of an edit's default, which the read of an absent key does not have.

import { segment } from './bytes.js';
import { parse } from './json.js';
import { hasDecimalString, type Types, typesOfRules } from './numbers.js';
import type { Transport } from './transport.js';

interface Rules {
    rules: { fields: string; rule: string }[];
}

/** Asks a node only if the default has a string that could be a number. */
export async function typesOfDefault(transport: Transport, keyspace: string, text: string): Promise<Types | undefined> {
    if (!hasDecimalString(parse(text))) return undefined;
    const { rules } = await transport.read<Rules>({ method: 'GET', path: `/v1/keyspaces/${segment(keyspace)}/rules` });
    return typesOfRules(rules);
}
