package cli

import (
	"fmt"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"
)

func upOf(cluster, replica string) sample {
	return sample{labels.FromStrings("__name__", "up", "__replica__", replica, "cluster", cluster), time.Now().UnixMilli(), 1}
}

func TestStrangerSwitchingOnEndsNoSeriesThatGoesOn(t *testing.T) {
	b := newBed(t, 1, 1)
	b.cli(0, "tenant", "create", "t")
	b.write(0, "t", upOf("old", "a"))
	b.cli(0, "tenant", "set", "t", "--ha", "--ha-max-groups", "1")
	b.write(0, "t", upOf("eu", "a"))
	b.write(0, "t", upOf("us", "a")) // beyond max_groups: it keeps its replica label
	b.eventually("the end of the old series", func() error {
		if got := b.query(0, "-t", "t", `up{cluster="old"}`); len(got) > 0 {
			return fmt.Errorf("%v", got)
		}
		return nil
	})
	require.Len(t, b.query(0, "-t", "t", `up{cluster="us"}`), 1)
}

func TestStrangerSwitchingOffEndsTheMergedSeries(t *testing.T) {
	b := newBed(t, 1, 1)
	b.cli(0, "tenant", "create", "t", "--ha")
	b.write(0, "t", upOf("eu", "a"))
	b.cli(0, "tenant", "set", "t", "--ha=false")
	b.write(0, "t", upOf("eu", "a"), upOf("eu", "b"))
	<-time.After(5 * time.Second)
	require.Len(t, b.query(0, "-t", "t", "up"), 2)
}

func TestStrangerTwoClustersStayTwoSeries(t *testing.T) {
	b := newBed(t, 1, 1)
	if _, _, code := b.try(0, "tenant", "create", "t", "--ha", "--ha-replica-label", "cluster"); code != 0 {
		return
	}
	for _, cluster := range []string{"eu", "us"} {
		b.write(0, "t", sample{labels.FromStrings("__name__", "up", "cluster", cluster), time.Now().UnixMilli(), 1})
	}
	require.Len(t, b.query(0, "-t", "t", "up"), 2)
}
