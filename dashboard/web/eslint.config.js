// New files are TypeScript. The JavaScript files are not linted.
import { defineConfig, globalIgnores } from 'eslint/config';
import typescript from 'typescript-eslint';

export default defineConfig(globalIgnores(['src/**/*.js', 'src/**/*.jsx', 'build.js']), typescript.configs.strict, {
  rules: { '@typescript-eslint/explicit-module-boundary-types': 'error' },
});
