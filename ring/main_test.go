package ring

import (
	"flag"
	"os"
	"testing"

	"github.com/muster-metrics/muster/scripts/testkit"
)

// TestMain lowers the number of cases per property test, except under make test-long. The flag
// -rapid.checks overrides the number, and -short divides it by five.
func TestMain(m *testing.M) {
	if !testkit.Full {
		if err := flag.Set("rapid.checks", "30"); err != nil {
			panic(err)
		}
	}
	os.Exit(m.Run())
}
