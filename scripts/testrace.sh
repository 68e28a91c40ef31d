#!/usr/bin/env bash
# Runs the tests of the concurrent packages with the race detector:
#   scripts/testrace.sh short|all COMMAND...
# COMMAND runs tests, and has the common flags.
set -euo pipefail
go=${GO:-go}
tier=$1
run=("${@:2}")
e2e=./cmd/muster/e2e

# These packages start no goroutines, or only drive other processes. The race detector still covers the former
# in the cluster tests.
without_race=(./scripts/upgrade/... ./scripts/robust/... ./scripts/packages ./scripts/bench ./scripts/reference ./scripts/repocheck
  ./ring/... ./cluster/state ./cluster/health ./cluster/coverage)
# `make long-race` covers scripts/life and the PromQL corpus.
corpus=TestThePromQLCorpusPassesWithEachSampleOnTwoReplicas
# Of the tests of whole nodes, the short tier runs only these stories of writes and failover.
stories=(TestWritesThroughEveryNodeAreCountedOnEveryNode TestDrainUnderWrites TestAMoveSurvivesItsLeaderAndObeysItsOperator
  TestWithoutALeaderSamplesAreStillTakenAndRead)
with_race=$($go list -tags integration ./... | grep -vxF "$($go list -tags integration "${without_race[@]}" $e2e ./scripts/life)")
race() { CGO_ENABLED=1 GORACE=atexit_sleep_ms=0 "$@"; }
pattern() { echo "^($(paste -sd'|' -))\$"; }

scripts/toolchain.sh
status=0
if [ "$tier" = short ]; then
  race "${run[@]}" -race -short $with_race || status=1
  race "${run[@]}" -race -run "$(printf '%s\n' "${stories[@]}" | pattern)" $e2e || status=1
  exit $status
fi

# Under the race detector, a process with a virtual clock uses one core. Load cannot make its tests time out, so they
# run in two more processes with a low priority, while the other tests wait. The main run skips exactly these tests.
virtual=$(awk -F'[ (]' '/^func / {name = $2} /inBubble\(/ && name ~ /^Test/ {print name}' $e2e/*_test.go | sort -u)
# A name that another package also uses must stay in the main run.
elsewhere=$(grep -rhoE --include='*_test.go' --exclude-dir=e2e --exclude-dir=build '^func Test[[:alnum:]_]+' . | cut -d' ' -f2 | sort -u)
virtual=$(comm -23 <(echo "$virtual") <(echo "$elsewhere"))

race "$go" list -race -tags integration -export -test $e2e >/dev/null # compile once for all three processes
halves=()
for half in 0 1; do
  race nice -n 19 "${run[@]}" -race -run "$(awk "NR % 2 == $half" <<<"$virtual" | pattern)" $e2e &
  halves+=($!)
done
# Beside other packages, nodes with production's liveness timeouts can miss pings, and then count as impaired.
for packages in $e2e "$with_race"; do
  race "${run[@]}" -race -skip "$(printf '%s\n' $virtual $corpus | pattern)" $packages || status=1
done
for pid in "${halves[@]}"; do
  wait "$pid" || status=1
done
exit $status
