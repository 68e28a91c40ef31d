package prom

import (
	"context"
	"fmt"
	"math"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/tsdb"
)

// load writes forty series with four samples each. The last samples of all series sum to 780.
func load(b *testCluster, key tsdb.Key) {
	for i := range 40 {
		ls := labels.FromStrings("__name__", "m", "i", fmt.Sprint(i))
		b.write(key, ls, sample{ms(3 * time.Minute), 1}, sample{ms(2 * time.Minute), 2}, sample{ms(time.Minute), 3}, sample{ms(0), float64(i)})
	}
}

const queries = `sum(m) | count(m) | sum(rate(m[3m])) | sort_desc(m{i=~"1.*"}) | m{i="7"}[3m] | absent(nothing) | 1+1`

func answers(m *member, t testing.TB) string {
	t.Helper()
	var out []string
	for q := range strings.SplitSeq(queries, "|") {
		out = append(out, m.query("a", strings.TrimSpace(q)).requireComplete(t))
	}
	return strings.Join(out, "\n")
}

func TestEveryNodeGivesTheSameAnswerWithAnyOneSilent(t *testing.T) {
	testkit.Long(t)
	for _, nodes := range []int{3, 5} {
		t.Run(fmt.Sprintf("%d nodes", nodes), func(t *testing.T) {
			testkit.Bubble(t, func(t *testing.T) {
				b := newTestCluster(t, nodes, 3)
				load(b, b.AddTenant("a"))
				want := answers(b.members[0], t)
				require.Contains(t, want, `"780"`)
				require.Contains(t, want, `"40"`)
				for _, m := range b.members[1:] {
					require.Equal(t, want, answers(m, t), "asked at %s", m.Name)
				}
				for _, silent := range b.members {
					silent.Stop()
					for _, m := range b.members {
						if m != silent {
							require.Equal(t, want, answers(m, t), "asked at %s without %s", m.Name, silent.Name)
						}
					}
					silent.serve(silent.reader)
				}
			})
		})
	}
}

func TestANodeWithoutAReplicaAnswers(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 5, 3)
		key := b.AddTenant("a")
		ls := labels.FromStrings("__name__", "m")
		b.write(key, ls, sample{ms(0), 7})
		holds := map[*member]bool{}
		for _, m := range b.replicas(key, ls) {
			holds[m] = true
		}
		require.Len(t, holds, 3)
		for _, m := range b.members {
			if !holds[m] {
				require.Zero(t, m.DB.Series(key))
				require.Contains(t, m.query("a", "m").requireComplete(t), `"7"`)
			}
		}
	})
}

func TestTwoSilentStoresMakeAnAnswerIncomplete(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3, 3)
		load(b, b.AddTenant("a"))
		b.members[1].Stop()
		b.members[2].Stop()
		text := b.members[0].query("a", "sum(m)").requireIncomplete(t)
		require.Contains(t, text, `ring "main" slots 0-15: 1 of 2 needed stores responded, missing n2, n3`)
		require.Contains(t, text, base.Format(time.RFC3339))

		part := b.members[0].query("a", "sum(m)", "partial_response", "true")
		require.Equal(t, http.StatusOK, part.code)
		require.False(t, part.complete)
		require.Equal(t, []string{text}, part.Warnings)
		require.Contains(t, string(part.Data), `"780"`, "what the one store has is all there is")

		require.Contains(t, b.members[0].query("a", "1+1").requireComplete(t), `"2"`, "no select, nothing to lack")
		require.Contains(t, ask(t, b.members[0].api.Tenant("a"), "series", "match[]=m").requireIncomplete(t), "n2, n3")
		require.Contains(t, ask(t, b.members[0].api.Tenant("a"), "labels", "").requireIncomplete(t), "n2, n3")
	})
}

func TestWithTwoReplicasBothMustAnswer(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 2, 2)
		load(b, b.AddTenant("a"))
		b.members[0].query("a", "sum(m)").requireComplete(t)
		b.members[1].Stop()
		require.Contains(t, b.members[0].query("a", "sum(m)").requireIncomplete(t), "missing n2")
	})
}

func TestAHungMemberIsSilentAfterItsTime(t *testing.T) {
	testkit.Long(t)
	t.Parallel()
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3, 3, func(c *Config) { c.MemberTimeout = 2 * time.Second })
		load(b, b.AddTenant("a"))
		asked := b.members[0]
		want := asked.query("a", "sum(m) + sum(m) + count(m)").requireComplete(t)
		b.members[2].Hang()
		for range 3 { // after the first timeout, queries wait only a tenth as long
			require.Equal(t, want, asked.query("a", "sum(m) + sum(m) + count(m)").requireComplete(t))
		}
		ask(t, asked.api.Tenant("a"), "labels", "").requireComplete(t)
		require.Equal(t, 200*time.Millisecond, asked.api.members.TimeoutFor("n3"))
		require.Equal(t, 2*time.Second, asked.api.members.TimeoutFor("n2"))
		b.members[1].Hang()
		require.Contains(t, asked.query("a", "sum(m)").requireIncomplete(t), "n2, n3")

		asked.api.members.Now = func() time.Time { return base.Add(time.Minute) }
		b.members[2].serve(b.members[2].reader)
		require.Equal(t, want, asked.query("a", "sum(m) + sum(m) + count(m)").requireComplete(t), "it is asked again")
		require.Equal(t, 2*time.Second, asked.api.members.TimeoutFor("n3"))
	})
}

func gap(mint, maxt int64) func(tsdb.Status) tsdb.Status {
	return func(s tsdb.Status) tsdb.Status {
		s.Gaps = append(s.Gaps, tsdb.Gap{Mint: min(mint, maxt), Maxt: max(mint, maxt)})
		return s
	}
}

func TestAGapElsewhereInTimeDoesNotMatter(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3, 3)
		load(b, b.AddTenant("a"))
		b.members[1].status = gap(ms(30*24*time.Hour), ms(29*24*time.Hour))
		b.members[2].Stop()
		b.members[0].query("a", "sum(m)").requireComplete(t)
	})
}

func TestReplicasAreMergedIntoOneHistory(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3, 3)
		key := b.AddTenant("a")
		ls := labels.FromStrings("__name__", "m")
		r := b.replicas(key, ls)
		stale := math.Float64frombits(value.StaleNaN)
		at := func(i int, v float64) sample { return sample{ms(time.Minute) + int64(i)*1000, v} }
		r[0].write(key, ls, at(1, 1), at(3, 3), at(4, 4), at(5, stale))
		r[1].write(key, ls, at(2, 2), at(3, 3), at(4, 40), at(5, 5))
		r[2].write(key, ls, at(1, 1), at(2, 2), at(4, -4), at(5, 5))
		var want []string
		for i, v := range []int{1, 2, 3, -4, 5} {
			want = append(want, fmt.Sprintf(`[%d,"%d"]`, at(i+1, 0).t/1000, v))
		}
		for _, m := range b.members {
			got := m.query("a", "m[5m]")
			require.JSONEq(t, `{"resultType":"matrix","result":[{"metric":{"__name__":"m"},"values":[`+strings.Join(want, ",")+`]}]}`, string(got.Data))
			require.Equal(t, []string{undecidedText(ls.String())}, got.Warnings, "the fourth sample has no majority")
		}
	})
}

// TestOldOwnersAreAskedForOldTimes moves a slot. Its older samples stay in the former store, which
// must still be queried for that time.
func TestOldOwnersAreAskedForOldTimes(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 4, 3)
		key := b.AddTenant("a")
		ls := labels.FromStrings("__name__", "m")
		b.write(key, ls, sample{ms(time.Minute), 1})
		old := b.replicas(key, ls)
		var from, to *member
		for _, m := range b.members {
			if m != old[0] && m != old[1] && m != old[2] {
				to = m
			}
		}
		from = old[2]
		b.move(key, from, to)
		b.write(key, ls, sample{ms(0), 2})
		require.Contains(t, to.query("a", "m[5m]").requireComplete(t), `"1"],[`)

		// A write from before the slot moved is found by reading any two of its three former
		// replicas.
		from.Stop()
		to.query("a", "m[5m]").requireComplete(t)
		old[1].Stop()
		text := to.query("a", "m[5m]").requireIncomplete(t)
		require.Contains(t, text, from.Name)
		require.Contains(t, text, old[1].Name)
		from.serve(from.reader)
		to.query("a", "m[5m]").requireComplete(t)
	})
}

// move replaces one member with another in every slot where that is possible, and closes the ended
// epochs.
func (b *testCluster) move(key tsdb.Key, from, to *member) {
	b.t.Helper()
	b.moveAt(ms(30*time.Second), key, from, to)
}

func (b *testCluster) moveAt(clock int64, key tsdb.Key, from, to *member) {
	b.t.Helper()
	st := b.State()
	rg := st.RingByID(st.Tenant(key.Tenant).Route.Ring)
	a, z := ring.Store(st.Member(from.Name).Store), ring.Store(st.Member(to.Name).Store)
	cmd := &clusterpb.MoveSlots{Ring: rg.Spec.Id}
	for i := range rg.Table.Slots() {
		slot := rg.Table.Slot(i)
		if !slot.Replicas.Has(a) || slot.Replicas.Has(z) {
			continue
		}
		step := &clusterpb.SlotStep{Slot: uint32(i), Quorum: uint32(slot.Quorum), Base: slot.Changed}
		for _, s := range slot.Replicas.Replace(a, z).Append(nil) {
			step.Replicas = append(step.Replicas, uint32(s))
		}
		cmd.Steps = append(cmd.Steps, step)
	}
	require.NotEmpty(b.t, cmd.Steps)
	b.ApplyAt(clock, cmd)
	closing := &clusterpb.CloseEpochs{Ring: rg.Spec.Id}
	for _, e := range b.State().RingByID(rg.Spec.Id).Table.Open() {
		closing.Epochs = append(closing.Epochs, &clusterpb.EpochKey{Slot: uint32(e.Slot), To: e.To})
	}
	b.ApplyAt(clock, closing)
}

// TestANodeThatIsBehindAsksAgain moves a slot whose new owners then acknowledge a write. The
// querying node learns of the move only from the members' responses.
func TestANodeThatIsBehindAsksAgain(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3, 3)
		key := b.AddTenant("a")
		ls := labels.FromStrings("__name__", "m")
		old := b.replicas(key, ls)
		asker, gone, left := old[0], old[1], old[2]
		asker.state.Store(b.State())
		b.Join("n4")
		joined := b.start("n4")
		b.move(key, left, joined)
		// Two of the new replicas acknowledge the write, and then one of them fails.
		for _, m := range []*member{gone, joined} {
			m.write(key, ls, sample{ms(0), 2})
		}
		gone.Stop()
		left.hook = func() { asker.state.Store(nil) } // the querying node applies the move while the query runs
		require.Contains(t, asker.query("a", "m").requireComplete(t), `"2"`)
	})
}

func TestANodeThatStaysBehindDoesNotCallItsAnswerComplete(t *testing.T) {
	testkit.Long(t)
	t.Parallel()
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3, 3)
		load(b, b.AddTenant("a"))
		b.members[0].state.Store(b.State())
		b.AddTenant("b")
		require.Contains(t, b.members[0].query("a", "sum(m)").requireIncomplete(t), "this node is at revision")
	})
}

func TestTheReadPointIsWaitedFor(t *testing.T) {
	testkit.Long(t)
	t.Parallel()
	testkit.Bubble(t, func(t *testing.T) {
		point := uint64(0)
		b := newTestCluster(t, 3, 3)
		load(b, b.AddTenant("a"))
		cfg := b.members[0].api.cfg
		cfg.ReadPoint = func(context.Context) (uint64, error) { return point, nil }
		api := New(cfg)
		point = b.State().Revision()
		ask(t, api.Tenant("a"), "query", instant("sum(m)")).requireComplete(t)
		point++
		require.Contains(t, ask(t, api.Tenant("a"), "query", instant("sum(m)")).requireIncomplete(t), "but other members are at")
		cfg.ReadPoint = func(context.Context) (uint64, error) { return 0, fmt.Errorf("no leader") }
		require.Contains(t, ask(t, New(cfg).Tenant("a"), "query", instant("sum(m)")).requireIncomplete(t), "no leader has confirmed")
	})
}

func TestTheOperatorSeesEveryTenant(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3, 3)
		for i, id := range []string{"a", "b", "c"} {
			key := b.AddTenant(id)
			for j := range i + 1 {
				b.write(key, labels.FromStrings("__name__", "up", "i", fmt.Sprint(j)), sample{ms(0), 1})
			}
		}
		// A stored tenant_id label is renamed, so it cannot impersonate another tenant.
		forged := tsdb.Key{Tenant: "c", Incarnation: b.State().Tenant("c").Incarnation}
		b.write(forged, labels.FromStrings("__name__", "up", "i", "0", "tenant_id", "a"), sample{ms(0), 1})
		for _, m := range b.members {
			all := m.api.AllTenants()
			require.JSONEq(t, `{"resultType":"vector","result":[
			{"metric":{"tenant_id":"a"},"value":[`+fmt.Sprint(base.Unix())+`,"1"]},
			{"metric":{"tenant_id":"b"},"value":[`+fmt.Sprint(base.Unix())+`,"2"]},
			{"metric":{"tenant_id":"c"},"value":[`+fmt.Sprint(base.Unix())+`,"4"]}]}`,
				ask(t, all, "query", instant(`sort(count(up) by (tenant_id))`)).requireComplete(t))
		}
		all := b.members[1].api.AllTenants()
		require.Contains(t, ask(t, all, "query", instant(`count({tenant_id=~"b|c"})`)).requireComplete(t), `"6"`)
		require.Contains(t, ask(t, all, "query", instant(`count(up{tenant_id!="c"})`)).requireComplete(t), `"3"`)
		require.JSONEq(t, `["a","b","c"]`, ask(t, all, "label/tenant_id/values", "").requireComplete(t))
		require.JSONEq(t, `["b"]`, ask(t, all, "label/tenant_id/values", "match[]=up{tenant_id=\"b\"}").requireComplete(t))
		require.JSONEq(t, `["__name__","exported_tenant_id","i","tenant_id"]`, ask(t, all, "labels", "").requireComplete(t))
		require.JSONEq(t, `["0","1"]`, ask(t, all, "label/i/values", `match[]={tenant_id="b"}`).requireComplete(t))
		require.JSONEq(t, `[{"__name__":"up","i":"0","tenant_id":"b"},{"__name__":"up","i":"1","tenant_id":"b"}]`,
			ask(t, all, "series", `match[]={tenant_id="b"}`).requireComplete(t))
		require.Contains(t, ask(t, b.members[0].api.Tenant("b"), "query", instant("count(up)")).requireComplete(t), `"2"`, "a tenant sees its own")
	})
}

// TestTheFormerRingOfATenantIsAsked moves a tenant to another ring. Its older samples stay in the
// former ring, whose stores must also respond.
func TestTheFormerRingOfATenantIsAsked(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 4, 3)
		key := b.AddTenant("a")
		ls := labels.FromStrings("__name__", "m")
		old := b.replicas(key, ls)
		b.write(key, ls, sample{ms(time.Minute), 1})
		b.ApplyAt(ms(30*time.Second), &clusterpb.PutRing{
			Name: "hard", Tenants: []string{"a"}, ReplicationFactor: 1, Slots: 4, Nodes: []string{old[0].Name},
		})
		require.Equal(t, []*member{old[0]}, b.replicas(key, ls))
		b.write(key, ls, sample{ms(0), 2})
		for _, m := range b.members {
			require.Contains(t, m.query("a", "m[5m]").requireComplete(t), `"1"],[`)
		}
		old[1].Stop()
		old[0].query("a", "m[5m]").requireComplete(t)
		old[2].Stop()
		require.Contains(t, old[0].query("a", "m[5m]").requireIncomplete(t), `ring "main"`)

		old[1].serve(old[1].reader)
		old[2].serve(old[2].reader)
		old[0].Stop()
		require.Contains(t, old[1].query("a", "m[5m]").requireIncomplete(t), `ring "hard" slots 0-3: 0 of 1 needed stores responded, missing `+old[0].Name)
	})
}

// TestATenantThatThisNodeDoesNotKnowYet creates a tenant through another node just before the
// query.
func TestATenantThatThisNodeDoesNotKnowYet(t *testing.T) {
	testkit.Long(t)
	t.Parallel()
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3, 3)
		asker := b.members[0]
		asker.state.Store(b.State())
		load(b, b.AddTenant("a"))
		cfg := asker.api.cfg
		cfg.ReadPoint = func(context.Context) (uint64, error) {
			asker.state.Store(nil)
			return b.State().Revision(), nil
		}
		require.Contains(t, ask(t, New(cfg).Tenant("a"), "query", instant("sum(m)")).requireComplete(t), `"780"`)

		before := b.State()
		load(b, b.AddTenant("z"))
		asker.state.Store(before)
		require.Contains(t, ask(t, New(cfg).AllTenants(), "query", instant("count(m)")).requireComplete(t), `"80"`)

		// Replace one tenant with another, so that the number of tenants stays the same.
		before = b.State()
		b.ApplyAt(ms(0), &clusterpb.DeleteTenant{Id: "z"})
		load(b, b.AddTenant("y"))
		asker.state.Store(before)
		require.Contains(t, ask(t, New(cfg).AllTenants(), "query", instant(`count(m{tenant_id="y"})`)).requireComplete(t), `"40"`)

		asker.state.Store(before)
		cfg.ReadPoint = func(context.Context) (uint64, error) { return b.State().Revision(), nil }
		require.Contains(t, ask(t, New(cfg).Tenant("y"), "query", instant("m")).requireIncomplete(t), "this node is at revision")
	})
}
