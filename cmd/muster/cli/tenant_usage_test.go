package cli

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/api/usage"
)

func teamA() usage.Tenant {
	return usage.Tenant{
		ID: "team-a", State: "active", Ring: "default", Series: 120_000, NewSeries: 300, SamplesPerSecond: 5000.5,
		Refused: 12, RefusedByReason: []usage.Refused{{Reason: "too old", Samples: 12}},
		Limits:      []usage.Limit{{Limit: "samples_per_second", Used: 5000.5, Of: 50_000}, {Limit: "active_series", Used: 120_000, Of: 200_000}},
		MemoryBytes: 500 << 20, DiskBytes: 3 << 30,
	}
}

func TestUsageIsReadable(t *testing.T) {
	var b bytes.Buffer
	std := stdio{&b, &b}
	std.usageList(usage.List{
		Tenants: []usage.Tenant{teamA(), {ID: "b\x1b[2J", SamplesPerSecond: 0.2}}, Total: 7, Sum: usage.Sum{Series: 150_000}, Missing: []string{"n2", "n3"},
	})
	require.Equal(t, `
TENANT      SERIES  NEW/H  SAMPLES/S  REFUSED/H  MEMORY   DISK     BUCKET  NEAREST LIMIT
team-a      120k    300    5k         12         500 MiB  3.0 GiB  -       60% of active_series
b\u001b[2J  0       0      0          0          -        -        -       -
all 7       150k    0      0          0          -        -        -       
incomplete results: no response from n2, n3
`, "\n"+b.String())

	b.Reset()
	half, whole := 60_000., 120_000.
	std.usageOfTenant(usage.OneTenant{Tenant: teamA(), History: usage.History{Series: []*float64{nil, &half, &whole}, Refused: []*float64{new(float64)}}})
	require.Equal(t, `
TENANT team-a  active  ring default

                    NOW      LAST HOUR
series              120k      ▅█
new series          300      
samples per second  5k       
refused samples     12       ▁
memory              500 MiB  
disk                3.0 GiB  
bucket              -        

LIMIT               USED  OF
samples_per_second  5k    50k
active_series       120k  200k

REFUSED  SAMPLES
too old  12
`, "\n"+b.String())
}

func TestTopRedrawsUntilSomebodyTypesQ(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, end := context.WithCancel(t.Context())
		var out bytes.Buffer
		screens := 0
		err := redraw(ctx, &out, 2*time.Second, func() (string, error) {
			switch screens++; screens {
			case 2:
				return "", errors.New("no server answers")
			case 3:
				awaitQuit(strings.NewReader("xyq"), end)
			}
			return fmt.Sprintf("screen %d\n", screens), nil
		})
		require.NoError(t, err)
		require.Equal(t, "\x1b[Hscreen 1\x1b[K\r\n\x1b[J\x1b[Hno server answers\x1b[K\r\n\x1b[J", out.String())
		require.Error(t, redraw(t.Context(), &out, time.Second, func() (string, error) { return "", errors.New("no server") }))
	})
}

func TestTopFitsIntoTheTerminal(t *testing.T) {
	require.Equal(t, "abc\nde\n", truncateLines("abcdef\nde\nf\n", 3, 2))
	require.Equal(t, "äöü\n", truncateLines("äöüß\n", 3, 5))
}

func TestALongNameLeavesTopItsNumbers(t *testing.T) {
	long := teamA()
	long.ID = strings.Repeat("a", 100) + "-team"
	text := truncateLines(usageWithin(usage.List{Tenants: []usage.Tenant{long, teamA()}, Total: 2}, 80), 80, 5)
	require.Equal(t, `
TENANT              SERIES  NEW/H  SAMPLES/S  REFUSED/H  MEMORY   DISK     LIMIT
aaaaaaaa…aaaa-team  120k    300    5k         12         500 MiB  3.0 GiB  60%
team-a              120k    300    5k         12         500 MiB  3.0 GiB  60%
all 2               0       0      0          0          -        -        
`, "\n"+text)
	require.Contains(t, usageWithin(usage.List{Tenants: []usage.Tenant{long}}, 200), long.ID)
}
