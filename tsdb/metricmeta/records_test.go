package metricmeta

import (
	"fmt"
	"log/slog"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestRecordsDisplaceNoMetadataAndExpire(t *testing.T) {
	now := time.Now()
	dir := t.TempDir()
	open := func() *Catalog {
		c, err := Open(dir, func() time.Time { return now }, slog.New(slog.DiscardHandler))
		require.NoError(t, err)
		return c
	}
	c := open()
	own := []Metadata{{Family: "up", Type: "gauge"}}
	require.NoError(t, c.Write(own))
	now = now.Add(time.Minute)
	var records []Metadata
	for i := range maxDescriptions + 1 {
		records = append(records, Metadata{Family: fmt.Sprint("\x00w\x00a\x00t\x00m", i), Type: "unknown"})
	}
	require.NoError(t, c.Write(records))
	require.Len(t, open().List(), len(records)+1)
	now = now.Add(recordExpiry)
	require.Equal(t, own, c.List())
	require.Equal(t, own, open().List())
}
