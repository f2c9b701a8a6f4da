# The stages that take too long for every change: make stress and the full forms of the long tests.
name: nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  checks:
    uses: ./.github/workflows/stages.yml
    with:
      groups: nightly
