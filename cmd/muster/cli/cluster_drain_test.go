package cli

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

type answers func() string

func (f answers) RoundTrip(r *http.Request) (*http.Response, error) {
	return &http.Response{StatusCode: http.StatusOK, Header: http.Header{"Content-Type": {"application/json"}}, Body: io.NopCloser(strings.NewReader(f())), Request: r}, nil
}

// TestDrainWaitsForTheRepairsOfOthers checks that a drain that is blocked only by repairs on other
// nodes succeeds with a warning when its timeout expires.
func TestDrainWaitsForTheRepairsOfOthers(t *testing.T) {
	const repair = "n3 lacks samples of 14 minutes"
	for name, c := range map[string]struct {
		first, then string
		took        time.Duration
		fails       string
		warns       bool
	}{
		"n3 is repaired": {
			`{"stoppable":false,"waits":["` + repair + `"],"repairs":["` + repair + `"]}`, `{"stoppable":true}`, 10 * time.Second, "", false,
		},
		"the cluster waits no longer": {
			`{"stoppable":false,"waits":["` + repair + `"],"repairs":["` + repair + `"]}`, `{"stoppable":true,"repairs":["` + repair + `"]}`, 10 * time.Second, "", true,
		},
		"the command waits no longer": {
			`{"stoppable":false,"waits":["` + repair + `"],"repairs":["` + repair + `"]}`, `{"stoppable":false,"waits":["` + repair + `"],"repairs":["` + repair + `"]}`, time.Minute, "", true,
		},
		"n2 leads": {
			`{"stoppable":false,"waits":["n2 leads"],"repairs":["` + repair + `"]}`, `{"stoppable":false,"waits":["n2 leads"],"repairs":["` + repair + `"]}`, time.Minute, "n2 leads", false,
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				began := time.Now()
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				server := answers(func() string {
					drain := c.first
					if time.Since(began) >= 10*time.Second {
						drain = c.then
					}
					return `{"name":"n2","state":"draining","drain":` + drain + `}`
				})
				var printed bytes.Buffer
				err := waitForDrain(ctx, &client{http: &http.Client{Transport: server}, base: "http://n1", where: "n1"}, stdio{io.Discard, &printed}, "n2")
				if c.fails == "" {
					require.NoError(t, err)
				} else {
					require.ErrorContains(t, err, c.fails)
				}
				require.Equal(t, c.took, time.Since(began))
				require.Equal(t, c.warns, strings.Contains(printed.String(), "! "+repair+"; while n2 is stopped"), printed.String())
			})
		})
	}
}
