package cli

import (
	"bytes"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"
)

// TestWaitSurvivesServerRestart waits for a node's removal by polling a server that first aborts a
// connection, then has no leader, and finally reports that the node is gone.
func TestWaitSurvivesServerRestart(t *testing.T) {
	t.Parallel()
	var asked atomic.Int32
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		switch asked.Add(1) {
		case 1:
			panic(http.ErrAbortHandler) // abort the connection
		case 2:
			w.WriteHeader(http.StatusServiceUnavailable)
		default:
			w.WriteHeader(http.StatusNotFound)
		}
	}))
	defer s.Close()
	var printed bytes.Buffer
	cl := &client{http: s.Client(), base: s.URL, where: s.URL}
	require.NoError(t, waitForRemoval(t.Context(), cl, stdio{out: &printed, err: &printed}, "n4", 0))
	require.Contains(t, printed.String(), "cannot reach a server")
	require.EqualValues(t, 3, asked.Load())
}
