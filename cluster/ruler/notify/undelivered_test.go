package notify

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestAnOldDeliveryOfAnotherAlertHidesNoOutage(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		sections, err := Parse(fmt.Appendf(nil, `
default:
  alertmanagers:
  - static_configs: &targets [{targets: [%q]}]
    path_prefix: down
  - static_configs: *targets
    path_prefix: audit
    alert_relabel_configs: [{source_labels: [alertname], regex: Audit, action: keep}]
`, f.host), t.TempDir())
		require.NoError(t, err)
		f.SetAlertmanagers(sections)
		f.notify("Audit", 0)
		for range 3 * 60 {
			f.notify("DatabaseDown", 4*time.Minute)
			time.Sleep(time.Minute)
		}
		require.Equal(t, 1, f.countUndelivered(), "no Alertmanager has accepted an alert for three hours")
	})
}
