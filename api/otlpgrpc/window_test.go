package otlpgrpc

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.opentelemetry.io/collector/pdata/pmetric"
	"go.opentelemetry.io/collector/pdata/pmetric/pmetricotlp"
	"google.golang.org/grpc/metadata"
)

// The body of an export that waits for memory is not read. It must not fill the connection's
// flow-control window, because the memory is released only when the other exports on that
// connection finish.
func TestAWaitingExportDoesNotStallItsConnection(t *testing.T) {
	for _, waitingBytes := range []int{1 << 10, 2 << 20} {
		t.Run(fmt.Sprint(waitingBytes), func(t *testing.T) {
			waits := make(chan struct{})
			conn := dialOTLP(t, func(w http.ResponseWriter, r *http.Request) {
				if r.Header.Get("Tenant") == "waiting" {
					close(waits)
					<-r.Context().Done()
				}
				_, _ = io.Copy(io.Discard, r.Body)
				w.WriteHeader(http.StatusOK)
			})
			ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
			defer cancel()
			export := func(tenant string, bytes int) error {
				md := pmetric.NewMetrics()
				md.ResourceMetrics().AppendEmpty().ScopeMetrics().AppendEmpty().Metrics().AppendEmpty().SetName(strings.Repeat("x", bytes))
				_, err := pmetricotlp.NewGRPCClient(conn).Export(metadata.AppendToOutgoingContext(ctx, "tenant", tenant), pmetricotlp.NewExportRequestFromMetrics(md))
				return err
			}
			go func() { _ = export("waiting", waitingBytes) }()
			<-waits
			require.NoError(t, export("admitted", 2<<20))
		})
	}
}
