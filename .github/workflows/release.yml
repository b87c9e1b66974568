# A tag `v` and the version makes a release: the checks and the longer proofs, then the wheel and its part of the changelog.
name: release
on:
  push:
    tags: ["v*"]
permissions:
  contents: write
jobs:
  release:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # the upgrade test starts with the release before
      - run: .ci/run --whole
      - run: make test-long
      - run: make release TAG="$GITHUB_REF_NAME"
      - run: gh release create "$GITHUB_REF_NAME" --verify-tag --notes-file dist/notes.md dist/*.whl
        env:
          GH_TOKEN: ${{ github.token }}
