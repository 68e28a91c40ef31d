#!/usr/bin/env bash
# Runs the parts in scripts/testlong.txt, stalest first.
#   ONLY=life,upgrade   selects parts
#   MINUTES=30          runs only the parts that fit
# With the argument "names" or "ages", it lists the parts instead.
#
# A part that prints a line starting with "not run" has not passed. The exit code is 1 if a part has failed,
# and otherwise 3 if a part was not run.
#
# A pass is recorded as a trailer of a commit message: "Passed: PART COMMIT TIME". The script prints the trailers
# to add, and remembers its own passes in build/test-long/passed.
set -uo pipefail
cd "$(dirname "$0")/.." || exit
list=scripts/testlong.txt
passed=build/test-long/passed
only=${ONLY:-}
minutes=${MINUTES:-}
# The parts' make targets have their own ONLY. CI would turn a missing program into a failure.
unset ONLY MINUTES MAKEFLAGS CI
export TEST_LONG=1 PATH="$PWD/build/bin:$PATH"

names() { awk 'NF && !/^#/ {print $1}' $list; }
row() { awk -v part="$1" '$1 == part' $list; }

# The lines of this variable are the recorded passes, the newest first.
passes=$({
  git log --grep='^Passed: ' --format='%(trailers:key=Passed,valueonly)'
  cat $passed
} 2>/dev/null | sort -r -k3,3)
last_pass() { awk -v part="$1" '$1 == part {print; exit}' <<<"$passes"; }

ages() {
  local part commit time since
  for part in $(names); do
    read -r _ commit time <<<"$(last_pass "$part")"
    if [ -z "$commit" ]; then
      printf '%-16s has no recorded pass\n' "$part"
    else
      since=$(git rev-list --count "$commit..HEAD" 2>/dev/null)
      printf '%-16s passed on %s at %s, %s commits ago\n' "$part" "${time%T*}" "$commit" "${since:-?}"
    fi
  done
}

stalest_first() {
  local part time
  for part in $(names); do
    read -r _ _ time <<<"$(last_pass "$part")"
    echo "${time:-0} $part"
  done | sort -s -k1,1 | cut -d' ' -f2
}

# tested_commit prints the commit, or nothing if the work tree differs from it.
tested_commit() {
  [ -n "$(git status --porcelain)" ] || git rev-parse --short=8 HEAD
}

record() {
  local pass
  pass="$1 $2 $(date -u +%FT%TZ)"
  echo "$pass" >>$passed
  trailers+=" --trailer 'Passed: $pass'"
}

# run_part PART PROGRAM COMMAND sets the variable result.
run_part() {
  local log=build/test-long/$1.log commit
  commit=$(tested_commit)
  mkdir -p build/test-long
  [ "$2" = - ] || scripts/programs.sh build "$2"
  if [ "$2" != - ] && ! command -v "$2" >/dev/null; then
    result="not run: it needs $2 on the PATH"
  elif ! bash -c "$3" </dev/null 2>&1 | tee "$log"; then
    result="FAILED: see $log"
  elif grep -q '^not run' "$log"; then
    result="not run, in whole or in part: see $log"
  elif [ -z "$commit" ] || [ "$commit" != "$(tested_commit)" ]; then
    result="passed, but is not recorded: commit your changes first"
  else
    result=passed
    record "$1" "$commit"
  fi
}

refuse() {
  echo "$1" >&2
  exit 2
}

case ${1:-} in
names | ages) "$1"; exit ;;
?*) refuse "unknown argument $1: want names or ages" ;;
esac
[[ $minutes =~ ^([1-9][0-9]*)?$ ]] || refuse "invalid MINUTES=$minutes: want a number, such as 30"
for part in ${only//,/ }; do
  grep -qxF -- "$part" <<<"$(names)" || refuse "unknown part $part: choose from $(names | paste -sd, -)"
done

summary=
trailers=
for part in $(stalest_first); do
  read -r _ estimate program command <<<"$(row "$part")"
  [[ -z $only || ,$only, == *,$part,* ]] || continue
  [[ -z $minutes ]] || ((SECONDS / 60 + estimate <= minutes)) || continue
  echo "== $part: $command"
  began=$SECONDS
  run_part "$part" "$program" "$command"
  summary+=$(printf '\n%-16s %5d s  %s' "$part" $((SECONDS - began)) "$result")
done
[ -n "$summary" ] || refuse "no part fits into $minutes minutes"
echo "$summary"
[ -z "$trailers" ] || printf '\nTo record the passes:\n  %s\n' "git commit --allow-empty -m 'testlong: record passes'$trailers"
case $summary in
*FAILED*) exit 1 ;;
*"not run"*) exit 3 ;;
esac
