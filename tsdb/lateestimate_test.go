package tsdb

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestInOrderHistogramsDoNotCountAsABacklog(t *testing.T) {
	db, now := openDB(t, func(c *Config) { c.Now = newClock(start).now }), start.UnixMilli()
	lagging := func(by time.Duration) mixed {
		return histogramsOf("lagging", histogramSample{t: now - by.Milliseconds(), h: ints(1)})
	}
	mustPut(t, db, lagging(0))
	mustPut(t, db, lagging(time.Minute))
	oneLate := engineOf(t, db).size().LateBytes

	request := []mixed{lagging(time.Second)}
	for i := range 2000 {
		request = append(request, histogramsOf(fmt.Sprint("latency", i), histogramSample{t: now, h: ints(1)}))
	}
	mustPut(t, db, request...)
	require.Less(t, engineOf(t, db).size().LateBytes, 10*oneLate, "two samples were late")
}
