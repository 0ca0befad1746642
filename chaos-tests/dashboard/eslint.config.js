// Paths are relative to the repository's root, where `npm run lint` starts ESLint.

import js from '@eslint/js';
import globals from 'globals';

const MARKUP = ['innerHTML', 'outerHTML', 'insertAdjacentHTML'];

export default [
  js.configs.recommended,
  { rules: { eqeqeq: 'error', 'prefer-const': 'error' } },
  {
    files: ['controlplane/**'],
    languageOptions: { globals: globals.browser },
    rules: { 'no-restricted-properties': ['error', ...MARKUP.map((property) => ({ property, message: 'Use h() of dom.js.' }))] },
  },
  { files: ['client/**'], languageOptions: { sourceType: 'commonjs', globals: globals.node } },
  // The tests pass functions to the browser.
  { files: ['chaos-tests/**'], languageOptions: { globals: { ...globals.node, ...globals.browser } } },
];
