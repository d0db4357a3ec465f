// The rules for the package and its tests. `.ci/lint` also lints the JavaScript of the whole repository.

import js from '@eslint/js';
import globals from 'globals';
import typescript from 'typescript-eslint';

// `.ci/lint` lints the example from the root of the repository.
const SOURCE = ['src/**/*.ts', 'examples/jobs/src/*.{ts,tsx}'];

export default [
    { ignores: ['dist'] },
    js.configs.recommended,
    { rules: { eqeqeq: 'error', 'max-len': ['error', 120], 'no-var': 'error', 'prefer-const': 'error' } },
    { files: ['**/*.js'], languageOptions: { globals: globals.node } },
    ...typescript.configs.recommended.map((config) => ({ ...config, files: SOURCE })),
    {
        files: SOURCE,
        languageOptions: { parserOptions: { projectService: true } },
        rules: {
            '@typescript-eslint/await-thenable': 'error',
            '@typescript-eslint/no-floating-promises': 'error',
            '@typescript-eslint/no-misused-promises': 'error',
            // A call without options reads a surplus argument, which must not appear in its signature.
            'prefer-rest-params': 'off',
        },
    },
];
