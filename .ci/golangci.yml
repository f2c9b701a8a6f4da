# The settings of golangci-lint. .ci/lint-new chooses the files.
version: "2"
run:
  relative-path-mode: cfg
  allow-parallel-runners: true
linters:
  default: none
  enable: [errcheck, govet, staticcheck, unused]
  exclusions:
    generated: disable
issues:
  max-issues-per-linter: 0
  max-same-issues: 0
  uniq-by-line: false
