// The rules for all JavaScript in the repository. Paths are relative to its root, where `.ci/lint` runs ESLint.

import js from '@eslint/js';
import globals from 'globals';

const CONSOLE = 'crates/polyarch-http/console/**/*.js';
const VENDORED = 'crates/polyarch-http/console/vendor/**';
const HTML_SINKS = ['innerHTML', 'outerHTML', 'insertAdjacentHTML', 'setHTMLUnsafe', 'createContextualFragment'];

export default [
    { ...js.configs.recommended, ignores: [VENDORED] },
    { ignores: [VENDORED], rules: { eqeqeq: 'error', 'no-eval': 'error', 'no-var': 'error', 'prefer-const': 'error' } },
    { ignores: [CONSOLE], languageOptions: { globals: globals.node } },
    {
        // The browser tests also contain functions that run in the page.
        files: [CONSOLE, 'tests/{console,retail}/*.js', 'examples/retail/page/*.js'],
        ignores: [VENDORED],
        languageOptions: { globals: globals.browser },
        rules: {
            'max-len': ['error', 120],
            'no-restricted-properties': [
                'error',
                ...HTML_SINKS.map((property) => ({ property, message: 'Build elements with lib/dom.js.' })),
            ],
        },
    },
];
