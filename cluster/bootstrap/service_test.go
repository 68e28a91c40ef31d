package bootstrap

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/muster-metrics/muster/cluster/entry"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// A stale response must not make a node drop its promise to let another node create the cluster, or
// two clusters could be created. Every node lists only n5. n4 and n5 have promised to wait for n3,
// which has yielded to n2, which has yielded to n1. While n5 waits for a slow response, n3 starts
// creating a cluster again and n5 renews its promise. n5 must not then act on n3's earlier
// response.
func TestAPromiseThatWasConfirmedIsNotGivenUpForAnOlderAnswer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := &world{random: rand.New(rand.NewPCG(1, 1))}
		for i := range 5 {
			w.machines = append(w.machines, &machine{world: w, name: fmt.Sprintf("n%d", i+1)})
			w.machines[i].loseDisk()
		}
		n1, n2, n3, n4, n5 := w.machines[0], w.machines[1], w.machines[2], w.machines[3], w.machines[4]
		var away []*machine
		var slow func() // runs while n4's response to n5 is in flight
		for m, f := range map[*machine]*machine{n1: n1, n2: n1, n3: n2, n4: n3, n5: n3} {
			m.promise = &entry.Promise{Founder: f.name, Store: hex.EncodeToString(f.store[:]), Address: f.address()}
			meet := func(ctx context.Context, address string, r *clusterpb.MeetRequest) (*clusterpb.MeetResponse, error) {
				to := w.machines[slices.IndexFunc(w.machines, func(o *machine) bool { return o.address() == address })]
				if slices.Contains(away, to) {
					return nil, errors.New("no route")
				}
				said, err := to.service.Meet(ctx, r)
				if m == n5 && to == n4 && slow != nil {
					slow()
				}
				return said, err
			}
			m.service = &Service{Admission: &Admission{Cluster: noState{}}, Bootstrap: New(Config{
				Name: m.name, StoreID: m.store, Address: m.address, List: []string{n5.address()}, Expect: 3,
				Member: m, Meet: meet, Log: slog.New(slog.DiscardHandler),
			})}
		}
		round := func(all ...*machine) {
			for _, m := range all {
				t.Logf("%s: %s", m.name, m.service.round(t.Context()))
			}
		}
		round(n1, n2)
		time.Sleep(9 * time.Second)
		n5.service.recordCaller(n4.address())
		slow = func() {
			time.Sleep(100 * time.Millisecond) // let the other nodes respond to n5
			round(n3)                          // n3 stops waiting for n2 to create the cluster, because n2 has yielded to n1
			away = []*machine{n1, n2}
			time.Sleep(2 * time.Second)
			round(n3) // n3 creates a cluster
		}
		round(n5)
		slow, away = nil, []*machine{n3, n4}
		time.Sleep(callerTimeout + time.Second)
		round(n2, n1)
		if c := w.clusters(); len(c) > 1 {
			t.Fatal(c)
		}
	})
}
