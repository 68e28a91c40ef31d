package entry

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/certs"
	"github.com/muster-metrics/muster/cluster/consensus"
	"github.com/muster-metrics/muster/cluster/pki"
)

// resumeInit recognizes an interrupted Init by its CA. With a Raft log and no CA, the node refuses to start.
func TestTheCAStaysIfTheRaftLogCannotBeRemoved(t *testing.T) {
	dir, err := pki.OpenDir(t.TempDir())
	require.NoError(t, err)
	ca, err := pki.NewCA(strings.Repeat("a", 32), time.Now())
	require.NoError(t, err)
	loop := filepath.Join(t.TempDir(), "loop") // unlike permissions, a symlink loop also stops root
	require.NoError(t, os.Symlink(loop, loop))
	f := &Formation{Certs: &certs.Keeper{Dir: dir}, Raft: &consensus.Host{DataDir: loop}}
	require.NoError(t, f.SaveCA(ca))

	require.Error(t, f.undoInit())
	_, err = dir.CA()
	require.NoError(t, err)
}
