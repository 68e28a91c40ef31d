package e2e

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/exemplar"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
)

// Prometheus must count only the refused samples as failed, not the other samples in the same
// request.
func TestPrometheusCountsOnlyWhatWasRefusedAsFailed(t *testing.T) {
	t.Parallel()
	b := slottedBed(t, 1, 1, fewSlots)
	for message, failedExemplars := range map[string]float64{"prometheus.WriteRequest": 0, "io.prometheus.write.v2.Request": 1} {
		t.Run(message, func(t *testing.T) {
			tenant := strings.ToLower(message[:2])
			b.cli(0, "tenant", "create", tenant, "--label-value-length", "100")
			s := newPromSender(t, tenant, time.Second)
			s.remote = "protobuf_message: " + message + "\n  send_exemplars: true"
			s.reload(b.nodes[0].cfg.Write)
			s.reached(b)
			failed := func(what string) float64 { return s.total("prometheus_remote_storage_" + what + "_failed_total") }
			require.Zero(t, failed("samples"))

			app := s.db.Appender(t.Context())
			at := time.Now().UnixMilli()
			for _, value := range []string{"short", strings.Repeat("long", 100)} {
				for k := range 5 {
					_, err := app.Append(0, labels.FromStrings("__name__", fmt.Sprintf("m%d", k), "v", value), at, 1)
					require.NoError(t, err)
				}
			}
			require.NoError(t, app.Commit())
			s.queues.Notify()
			testkit.Eventually(b.t, "five samples have failed", func() error {
				if n := failed("samples"); n < 5 {
					return fmt.Errorf("%v", n)
				}
				return nil
			})
			require.Len(t, b.query(0, "-t", tenant, `{v="short"}`), 5)

			app = s.db.Appender(t.Context())
			up := batch("up", 1, at)[0].labels
			r, err := app.Append(0, up, time.Now().UnixMilli()+1, 1)
			require.NoError(t, err)
			_, err = app.AppendExemplar(r, up, exemplar.Exemplar{Labels: labels.FromStrings("trace_id", "x"), Value: 1, Ts: 5, HasTs: true}) // the exemplar's timestamp is too old
			require.NoError(t, err)
			require.NoError(t, app.Commit())
			s.queues.Notify()
			testkit.Eventually(b.t, "the exemplar is sent", func() error {
				if n := s.total("prometheus_remote_storage_exemplars_total"); n < 1 {
					return fmt.Errorf("%v", n)
				}
				if n := s.total("prometheus_remote_storage_exemplars_pending"); n > 0 {
					return fmt.Errorf("%v wait", n)
				}
				return nil
			})
			require.Equal(t, failedExemplars, failed("exemplars"))
			require.Equal(t, 5., failed("samples"), "those beside refused ones are stored")
		})
	}
}

// total returns the sum of all series of one of the sender's metrics.
func (s *promSender) total(name string) (sum float64) {
	s.t.Helper()
	families, err := s.reg.Gather()
	require.NoError(s.t, err)
	for _, f := range families {
		if f.GetName() != name {
			continue
		}
		for _, m := range f.GetMetric() {
			sum += m.GetCounter().GetValue() + m.GetGauge().GetValue()
		}
	}
	return sum
}
