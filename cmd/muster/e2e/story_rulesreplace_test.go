package e2e

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"
)

func TestTheAdvisedReplacementRestoresAllResultsOfTheSameName(t *testing.T) {
	const file = `groups: [{name: slow, interval: 30m, rules: [{record: 'r:m', expr: 'm{job="a"}'}]},
  {name: fast, interval: 1m, rules: [{record: 'r:m', expr: 'm{job="b"}'}]}]`
	withHistory(t, 1, func(t *testing.T, b *historyBed) {
		for _, job := range []string{"a", "b"} {
			b.importConstant(labels.FromStrings("__name__", "m", "job", job), 60*time.Hour, 48*time.Hour, 1)
		}
		at := func(age time.Duration) string { return fmt.Sprint(time.Now().Add(-age).Unix()) }
		b.cli(0, "rules", "apply", "-t", "a", b.save("r.yml", file))
		b.backfillText(0, "--start", at(59*time.Hour), "--end", at(49*time.Hour))
		const count = `count_over_time(r:m{job="b"}[30d] offset 1d)`
		before := b.onlyValue(0, count)

		b.cli(0, "rules", "apply", "-t", "a", b.save("r.yml", strings.Replace(file, `m{job="a"}`, `m{job="a"} * 2`, 1)))
		b.replaceAsAdvised(b.backfillText(0, "--start", at(56*time.Hour), "--end", at(52*time.Hour)))
		require.Equal(t, before, b.onlyValue(0, count))
	})
}
