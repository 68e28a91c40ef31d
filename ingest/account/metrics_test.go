package account

import (
	"fmt"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"
)

// Only a hundred tenants get their own latency histogram. Deleting a tenant frees a histogram for
// another tenant.
func TestMetricsOfTenantsAreBounded(t *testing.T) {
	m := newMetrics(nil)
	for i := range 3 * timedTenants {
		m.answered(&Request{Source: Source{Tenant: fmt.Sprint(i)}, Known: true, Bytes: 1, Samples: 1, Series: 1}, 204, time.Second)
		m.answered(&Request{Source: Source{Tenant: fmt.Sprint("made up ", i)}}, 403, time.Second)
	}
	if n := testutil.CollectAndCount(m.seconds); n != timedTenants+2 {
		t.Errorf("%d histograms, want one for each of %d tenants and those of the others", n, timedTenants)
	}
	if n := testutil.CollectAndCount(m.requests); n != 3*timedTenants+1 {
		t.Errorf("%d counters", n)
	}
	m.sweep(func(tenant string) bool { return tenant == "299" })
	if n := testutil.CollectAndCount(m.seconds); n != 2 {
		t.Errorf("%d histograms after the tenants are gone", n)
	}
	m.answered(&Request{Source: Source{Tenant: "299"}, Known: true}, 204, time.Second)
	if n := testutil.CollectAndCount(m.seconds); n != 3 {
		t.Errorf("%d histograms after one of those without has come again", n)
	}
}
