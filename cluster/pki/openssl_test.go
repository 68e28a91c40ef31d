//go:build integration

package pki

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
)

// curl and Python verify with OpenSSL, which builds chains differently from Go. Both CAs have the same subject.
func TestOpenSSLAcceptsTheNewCAThroughTheOldOne(t *testing.T) {
	now := time.Now()
	old, err := NewCA("c0ffee", now)
	require.NoError(t, err)
	next, err := NewCA("c0ffee", now)
	require.NoError(t, err)
	both, err := old.Bundle().Rotated(old, next, now)
	require.NoError(t, err)
	key, request := newTestRequest(t)
	leaf, err := next.Grant(request, Grant{Identity: n1}, now)
	require.NoError(t, err)
	shown, err := NewCredentials(leaf, key, both)
	require.NoError(t, err)
	dir := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(dir, "chain"), encodeAll(presented(t, shown.Certificate)), 0o600))
	for name, roots := range map[string]*Bundle{"old": old.Bundle(), "both": both, "next": next.Bundle()} {
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), roots.Roots(), 0o600))
		verify := exec.CommandContext(t.Context(), testkit.Program(t, "openssl"), "verify", "-purpose", "sslserver", "-CAfile", name, "-untrusted", "chain", "chain")
		verify.Dir = dir
		out, err := verify.CombinedOutput()
		require.NoError(t, err, "%s: %s", name, out)
	}
}
