package e2e

import (
	"encoding/json"
	"fmt"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/common/model"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/ruler/notify"
	"github.com/muster-metrics/muster/cmd/muster/server"
	"github.com/muster-metrics/muster/scripts/testkit"
)

func TestOneNodeThatReachesTheAlertmanagerIsEnough(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		var received sync.Map
		var down atomic.Bool
		alertmanager := testkit.NewServer(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			var alerts []model.Alert
			if json.NewDecoder(r.Body).Decode(&alerts) != nil || down.Load() || r.URL.Path != "/n1/api/v2/alerts" {
				http.Error(w, "no upstream", http.StatusBadGateway)
				return
			}
			for _, a := range alerts {
				received.Store(a.Name(), true)
			}
		}))
		b := slottedBed(t, 3, 3, fewSlots, func(c *server.Config) {
			if c.Name != "n3" {
				var err error
				c.Alertmanagers, err = notify.FromURLs(alertmanager.URL + "/" + c.Name)
				require.NoError(t, err)
			}
		})
		b.cli(0, "tenant", "create", "a")
		const groups = 12
		text := "groups:\n"
		for i := range groups {
			text += fmt.Sprintf("- {name: g%d, rules: [{alert: A%d, expr: vector(1)}]}\n", i, i)
		}
		b.cli(0, "rules", "apply", "--tenant", "a", b.save("shop.yml", text))
		time.Sleep(2 * time.Minute)
		for i := range groups {
			_, arrived := received.Load(fmt.Sprintf("A%d", i))
			require.True(t, arrived, i)
		}
		status := b.cli(0, "cluster", "status")
		require.Contains(t, status, "has refused the requests of n2")
		require.Contains(t, status, "not configured on n3, which must rely on other nodes")

		down.Store(true)
		time.Sleep(5*time.Minute + 20*time.Second)
		status, _, code := b.try(2, "cluster", "status")
		require.Equal(t, exitUnhealthy, code, status)
		require.Regexp(t, "every node .* 502 Bad Gateway: no upstream", status)
		down.Store(false)
		time.Sleep(20 * time.Second)
		require.NotContains(t, b.awaitHealthy(0), "no alert arrives")
	})
}
