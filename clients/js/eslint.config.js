// The rules for the TypeScript. `.ci/console` lints the JavaScript of the whole repository.

import js from '@eslint/js';
import typescript from 'typescript-eslint';

export default [
    js.configs.recommended,
    ...typescript.configs.recommended,
    {
        languageOptions: { parserOptions: { projectService: true } },
        rules: {
            eqeqeq: 'error',
            'max-len': ['error', 120],
            '@typescript-eslint/await-thenable': 'error',
            '@typescript-eslint/no-floating-promises': 'error',
            '@typescript-eslint/no-misused-promises': 'error',
        },
    },
];
