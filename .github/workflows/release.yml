name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  test:
    uses: ./.github/workflows/test.yml

  release:
    needs: test
    runs-on: ubuntu-latest
    timeout-minutes: 60
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # tests build earlier releases from the history
          persist-credentials: false
      - uses: actions/setup-go@v5
        with:
          go-version-file: go.mod
      - name: Check that the tag matches the version file
        run: test "$GITHUB_REF_NAME" = "v$(cat cmd/muster/VERSION)"
      - run: make packages image
      - name: Create a draft release with the first section of the changelog
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          awk '/^## /{n++; next} n==1' CHANGELOG.md > build/notes.md
          gh release create "$GITHUB_REF_NAME" --draft --verify-tag --notes-file build/notes.md build/packages/* build/image/*
