// ESLint's recommended rules, for Node.js and for the dashboard.

import js from '@eslint/js';
import globals from 'globals';

export default [js.configs.recommended, { languageOptions: { globals: { ...globals.node, ...globals.browser } } }];
