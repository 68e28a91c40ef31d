package tsdb

import (
	"os"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
)

func TestACrashDuringASalvageRepeatsIt(t *testing.T) {
	testkit.Long(t)
	for name, boot := range map[string]string{"log repair": "one", "power cut": "two"} {
		t.Run(name, func(t *testing.T) {
			cfg := loseSeriesRecord(t, true, 10)
			cfg.BootID = boot
			var images []string
			watched := cfg
			watched.savingManifest = func() {
				images = append(images, t.TempDir())
				require.NoError(t, os.CopyFS(images[len(images)-1], os.DirFS(cfg.Dir)))
			}
			watched.Fsync = func(string) error {
				if len(images) == 0 { // directly after a repair
					watched.savingManifest()
				}
				return nil
			}
			if boot == "one" { // a clean start does not fsync the logs before it repairs them
				db := New(cfg)
				require.NoError(t, db.Open(t.Context()))
				closeDB(t, db)
			}
			closeDB(t, reopenDB(t, watched))
			require.GreaterOrEqual(t, len(images), 6)
			for _, cfg.Dir = range images {
				db := reopenDB(t, cfg)
				require.Equal(t, boot == "one", slices.ContainsFunc(db.Status(acme).Gaps, func(g Gap) bool { return !g.PowerCut }))
				closeDB(t, db)
				t.Run("", func(t *testing.T) { expectNoForeignSamples(t, cfg) })
			}
		})
	}
}
