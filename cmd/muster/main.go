// Muster is a clustered, multi-tenant receiver for Prometheus remote write.
package main

import (
	"cmp"
	_ "embed"
	"os"
	"strings"

	"github.com/muster-metrics/muster/cmd/muster/cli"
)

//go:embed VERSION
var release string

// version, if set, is reported instead of the release number embedded from the VERSION file. The
// Makefile sets it with the linker, to identify the commit of a development build.
var version string

func main() {
	os.Exit(cli.Main(cmp.Or(version, strings.TrimSpace(release))))
}
