package account

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
)

func TestTheRateOfASender(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := &Account{senders: newSenderTable()}
		who := Source{Tenant: "a"}
		rate := func() float64 {
			top, _ := a.Senders("a", 1)
			return top[0].SamplesPerSecond
		}
		for range 600 { // ten minutes of writes
			a.senders.add(who, "", 500, 1)
			time.Sleep(time.Second)
		}
		require.InDelta(t, 500, rate(), 1)
		time.Sleep(15 * time.Second)
		require.InDelta(t, 375, rate(), 1)
		time.Sleep(time.Minute)
		require.Zero(t, rate())
		top, _ := a.Senders("a", 1)
		require.EqualValues(t, 600, top[0].Refused)
		time.Sleep(senderAge)
		_, total := a.Senders("a", 1)
		require.Zero(t, total)
	})
}

func TestTheQuietestSendersAreForgotten(t *testing.T) {
	testkit.Long(t)
	a := &Account{senders: newSenderTable()}
	busy := Source{Tenant: "busy"}
	a.senders.add(busy, "", 1000, 0)
	for i := range 3 * senderShards * shardSenders {
		a.senders.add(Source{Tenant: "a", From: fmt.Sprint(i)}, "", 1, 0)
	}
	top, total := a.Senders("", 1)
	require.Equal(t, "busy", top[0].Tenant)
	require.LessOrEqual(t, total, senderShards*shardSenders)
	require.Greater(t, total, senderShards*shardSenders/4)
}
