package account

import (
	"fmt"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/muster-metrics/muster/ingest/writetest"
)

func TestRefusalsAreLoggedOncePerMinute(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log, lines := writetest.Log()
		c := &rejectionLog{log: log}
		expect := func(want ...string) {
			t.Helper()
			if got := lines(); fmt.Sprint(got) != fmt.Sprint(want) {
				t.Errorf("%v\nhave %q\nwant %q", time.Now(), got, want)
			}
		}
		line := func(level, tenant, kind string, status, requests, samples int) string {
			return fmt.Sprintf(`level=%s msg="writes refused" tenant=%s kind=%q status=%d requests=%d samples=%d example=first`, level, tenant, kind, status, requests, samples)
		}
		for range 100 {
			c.add("a", "no metric name", 400, 2, "first")
		}
		expect(line("INFO", "a", "no metric name", 400, 1, 2))
		c.add("b", "no metric name", 400, 1, "first")
		c.add("a", "no quorum", 503, 5, "first")
		expect(line("INFO", "b", "no metric name", 400, 1, 1), line("WARN", "a", "no quorum", 503, 1, 5))
		time.Sleep(59 * time.Second)
		c.sweep()
		c.add("a", "no metric name", 400, 2, "first")
		expect("")
		time.Sleep(time.Second)
		c.sweep()
		expect(line("INFO", "a", "no metric name", 400, 100, 200))
		time.Sleep(time.Minute)
		c.sweep()
		expect("")
		if len(c.pending) != 0 {
			t.Errorf("%d kept though nothing came for a minute", len(c.pending))
		}
		c.add("a", "no metric name", 400, 2, "first")
		time.Sleep(time.Hour)
		c.add("a", "no metric name", 400, 3, "first")
		expect(line("INFO", "a", "no metric name", 400, 1, 2), line("INFO", "a", "no metric name", 400, 1, 3))
	})
}

func TestRejectionLogIsBounded(t *testing.T) {
	c := &rejectionLog{log: slog.New(slog.DiscardHandler)}
	for i := range maxRejections + 100 {
		c.add(fmt.Sprint(i), "kind", 400, 1, "")
	}
	if len(c.pending) != maxRejections {
		t.Errorf("%d kept", len(c.pending))
	}
}
