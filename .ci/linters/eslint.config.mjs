import js from '@eslint/js'
import globals from 'globals'

export default [
  js.configs.recommended,
  { files: ['src/Regatta.WebConsole/wwwroot/**'], languageOptions: { globals: globals.browser } },
  { ignores: ['src/Regatta.WebConsole/wwwroot/**'], languageOptions: { globals: globals.node } },
  // These tests send functions to a browser.
  { files: ['tests/Regatta.Cli.Tests/WebConsole/**'], languageOptions: { globals: globals.browser } },
]
