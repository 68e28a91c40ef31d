#!/usr/bin/env bash
# Runs the tests whose function uses one of the given names of scripts/testkit:
#   scripts/marked.sh 'Slowest|Cases' COMMAND...
# COMMAND runs tests, and has the common flags. scripts/repocheck checks that no helper function uses these names.
set -euo pipefail
marker="testkit[.]($1)[^A-Za-z]"
files=$(grep -rlE --include='*_test.go' --exclude-dir=build "$marker" .)
tests=$(awk -F'[ (]' -v marker="$marker" '/^func / {name = $2} $0 ~ marker && name ~ /^Test/ {print name}' $files | sort -u | paste -sd'|' -)
exec "${@:2}" -run "^($tests)\$" $(sed 's|/[^/]*$||' <<<"$files" | sort -u)
