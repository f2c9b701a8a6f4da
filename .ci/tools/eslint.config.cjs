// The settings of ESLint. .ci/lint-scripts chooses the files.
const js = require("@eslint/js");
const globals = require("globals");

const dashboard = "internal/ops/dashboard/**";

module.exports = [
  js.configs.recommended,
  { ignores: [dashboard], languageOptions: { globals: globals.node } },
  // The dashboard's tests run in Node.js, and hand functions to the browser.
  { files: [dashboard, ".ci/browser/**"], languageOptions: { globals: globals.browser } },
];
