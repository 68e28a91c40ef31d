#!/usr/bin/env bash
# Checks the code that muster calls for known vulnerabilities. If the vulnerability database is
# unreachable, the script prints a notice and succeeds. Set GOVULNDB to the URL of another database,
# such as file://DIR/data/osv for a copy of the module golang.org/x/vulndb in DIR.
set -uo pipefail
out=$("${GO:-go}" tool -modfile=scripts/tools/vuln/go.mod govulncheck ${GOVULNDB:+-db "$GOVULNDB"} ./cmd/... 2>&1)
code=$?
if [ $code -ne 0 ] && grep -q 'fetching vulnerabilities' <<<"$out"; then
  echo "not run: the check for known vulnerabilities, whose database is unreachable"
  exit 0
fi
echo "$out"
exit $code
