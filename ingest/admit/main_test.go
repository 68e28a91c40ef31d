package admit

import (
	"testing"

	"go.uber.org/goleak"

	"github.com/muster-metrics/muster/ingest/pool"
)

const tenantID = "team-a"

// TestMain makes tests fail if they read released memory or leak a goroutine.
func TestMain(m *testing.M) {
	pool.PoisonReleased.Store(true)
	goleak.VerifyTestMain(m)
}
