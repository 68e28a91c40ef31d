package importer

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/ship/shiptest"
)

// An import selects blocks by their tenant label, and would give changed times a valid checksum.
func TestABlockWhoseMetaHasChangedIsNotImported(t *testing.T) {
	b := foreignBlock(t)
	b.Thanos.Labels = map[string]string{"tenant_id": "team-a"}
	text, err := b.Encode()
	require.NoError(t, err)
	find := func(changes ...string) error {
		changed := strings.NewReplacer(changes...).Replace(string(text))
		require.NoError(t, os.WriteFile(filepath.Join(b.Dir, layout.MetaName), []byte(changed), 0o600))
		_, err := FindImports(b.Dir, shiptest.ImportTarget, nil)
		return err
	}
	require.NoError(t, find())
	require.ErrorIs(t, find("team-a", "team-c"), catalogue.ErrBadMeta)
	require.ErrorIs(t, find(`"minTime": 10`, `"minTime": 18`), catalogue.ErrBadMeta)
	require.NoError(t, find("team-a", "team-c", "muster_checksum", "unknown"), "the labels were changed on purpose")

	require.NoError(t, os.WriteFile(filepath.Join(b.Dir, layout.DeletionMark), nil, 0o600))
	require.NoError(t, find("team-a", "team-c"), "a marked block is skipped")
}
