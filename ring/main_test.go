package ring

import (
	"flag"
	"os"
	"testing"

	"github.com/muster-metrics/muster/scripts/testkit"
)

// TestMain lowers the number of cases per property test, except under make test-all. The flag
// -rapid.checks overrides the number, and -short divides it by five.
func TestMain(m *testing.M) {
	if !testkit.Integration {
		if err := flag.Set("rapid.checks", "30"); err != nil {
			panic(err)
		}
	}
	os.Exit(m.Run())
}
