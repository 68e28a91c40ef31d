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

func TestFailuresAreNotReportedAfterTheLastAlertingRuleIsDeleted(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.use("/flaky")
		f.setFault("/down")
		f.notify("A", time.Hour)
		require.Len(t, f.reportAfter(time.Minute).Undelivered, 1)

		f.putRules("a", 0)
		status := f.reportAfter(0)
		require.Empty(t, status.Undelivered)
		require.Zero(t, f.countUndelivered())
		require.Len(t, status.Unreachable, 1, "tenant b still needs the Alertmanager")
		f.putRules("b", 0)
		require.Empty(t, f.reportAfter(time.Minute).Unreachable)

		f.putRules("a", 1)
		require.Empty(t, f.reportAfter(0).Undelivered, "a new rule does not inherit the failure")
		f.putRules("a", 0)
		f.setFault("")
		time.Sleep(time.Minute)
		require.Len(t, f.got("/flaky"), 1, "the last notification is still retried")
	})
}
