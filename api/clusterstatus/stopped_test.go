package clusterstatus

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestStoppedTenantsShareOneWarning(t *testing.T) {
	var o Status
	o.addStoppedTenants(nil)
	o.addStoppedTenants(map[string]time.Time{"a": time.Unix(0, 0), "b": time.Unix(60, 0)})
	require.Empty(t, o.Problems)
	require.Len(t, o.Warnings, 1)
	require.Regexp(t, "senders of a.* b have stopped.* since 1970-01-01T00:01:00Z", fmt.Sprint(o.Warnings))
}
