#!/usr/bin/env bash
# Runs the project's fuzz targets sequentially with `go test -fuzz`:
#
#   scripts/fuzz.sh [TIME [TARGETS]]
#
# TIME is how long each target runs (default 30s), or how many inputs it tries (10000000x).
# TARGETS is a comma-separated list such as WalkV1,Zstd. By default, all targets run.
set -euo pipefail
time=${1:-30s}
only=${2:-}
export GOGC=${GOGC:-400} # the targets allocate a lot of short-lived memory

grep -r --include='*_test.go' -o '^func Fuzz[A-Za-z0-9_]*' . | sort | while IFS=: read -r file target; do
  dir=$(dirname "$file") target=${target#func Fuzz}
  if [ -n "$only" ] && [[ ",$only," != *",$target,"* ]]; then continue; fi
  echo "== $dir $target"
  go test "$dir" -run '^$' -fuzz "^Fuzz$target\$" -fuzztime "$time" -fuzzminimizetime 5s -timeout 0 </dev/null
done
