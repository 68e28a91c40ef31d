package clusterstatus

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
)

func TestEachKindOfProblemFailsVerify(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		view := healthyView(t)
		for kind, row := range alarmKinds {
			var status Status
			status.add(Alarm{kind: alarmKind(kind), Problem: row.label != "", Text: "a fault"})
			require.NotEmpty(t, status.Alarms[0].Manual, "kind %d", kind)
			view.alarms = status.Alarms
			got := view.runChecks()
			require.Equal(t, row.label == "" && row.check == "", got.Healthy, "%+v", row)
			for _, c := range got.Checks {
				require.Equal(t, c.Name == row.check, !c.OK && c.Detail == "a fault", "%+v", c)
				require.Equal(t, c.OK, c.Next == "", "%+v", c)
			}
		}
	})
}
