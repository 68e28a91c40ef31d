package tsdb

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
)

func family(i int) Metadata {
	return Metadata{Family: fmt.Sprintf("family_%05d", i), Type: "counter", Help: "What it counts.", Unit: "bytes"}
}

func keep(t testing.TB, db *DB, all ...Metadata) {
	t.Helper()
	require.NoError(t, db.AppendMetadata(t.Context(), acme, all))
}

func known(t testing.TB, db *DB) []Metadata {
	t.Helper()
	all, err := db.Metadata(t.Context(), acme)
	require.NoError(t, err)
	return all
}

func expectKnown(t testing.TB, db *DB, want ...Metadata) {
	t.Helper()
	if got := known(t, db); !slices.Equal(got, want) {
		t.Fatalf("known are %v, not %v", got, want)
	}
}

func logOf(cfg Config) string { return filepath.Join(cfg.Dir, acme.String(), "metadata.log") }

func sizeOf(t testing.TB, path string) int64 {
	t.Helper()
	info, err := os.Stat(path)
	require.NoError(t, err)
	return info.Size()
}

func TestMetadataSurvivesARestart(t *testing.T) {
	cfg := Config{Dir: t.TempDir(), MinFree: -1}
	db := reopenDB(t, cfg)
	expectKnown(t, db)
	keep(t, db, family(2), family(1))
	keep(t, db, family(3))
	size := sizeOf(t, logOf(cfg))
	keep(t, db, family(1), family(2), family(3))
	if now := sizeOf(t, logOf(cfg)); now != size {
		t.Fatalf("what is known was written again: %d bytes, then %d", size, now)
	}
	closeDB(t, db)
	db = reopenDB(t, cfg)
	expectKnown(t, db, family(1), family(2), family(3))
}

func TestMetadataThatCouldNotBeLoggedIsAnError(t *testing.T) {
	cfg := Config{Dir: t.TempDir(), MinFree: -1}
	db := reopenDB(t, cfg)
	keep(t, db, family(1))
	require.NoError(t, errors.Join(os.Remove(logOf(cfg)), os.Mkdir(logOf(cfg), 0o700)))
	require.Error(t, db.AppendMetadata(t.Context(), acme, []Metadata{family(2)}))
}
