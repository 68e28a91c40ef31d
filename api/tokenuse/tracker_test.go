package tokenuse

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/prometheus/common/model"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/muster-metrics/muster/cluster/fanout"
	"github.com/muster-metrics/muster/cluster/pki"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cluster/state/statetest"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/scripts/testkit"
)

const day = 24 * time.Hour

// bed is a single node with the tenant a.
type bed struct {
	*Tracker
	control *statetest.Cluster
}

func withBed(t *testing.T, test func(*testing.T, *bed)) {
	t.Helper()
	testkit.Bubble(t, func(t *testing.T) {
		b := &bed{control: statetest.New(t, time.Now, nil)}
		b.control.PutTenant("a")
		b.Tracker = b.newTracker(filepath.Join(t.TempDir(), "uses.json"))
		test(t, b)
	})
}

func (b *bed) newTracker(file string) *Tracker {
	members := fanout.New(fanout.Config{Self: "n1", State: b.control.State, Health: func() []*clusterpb.Health { return nil }})
	return New(Config{Members: members, State: b.control.State, File: file})
}

// run starts a Tracker, and returns the function that stops it.
func run(t *testing.T, tracker *Tracker) (stop func()) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error)
	go func() { done <- tracker.Run(ctx) }()
	time.Sleep(time.Second)
	return func() {
		cancel()
		require.NoError(t, <-done)
	}
}

func (b *bed) apply(change proto.Message) {
	old := b.control.State()
	b.control.Apply(change)
	b.Observe(old, b.control.State(), state.AllChanged)
}

func (b *bed) create(id, replaces string, life time.Duration) *clusterpb.TenantToken {
	token := &clusterpb.TenantToken{Id: id, Hash: pki.Hash(id), Replaces: replaces, ExpiresMs: time.Now().Add(life).UnixMilli()}
	b.apply(&clusterpb.CreateTenantToken{Tenant: "a", Token: token})
	return state.TenantToken(b.control.State().Tenant("a"), id)
}

func (b *bed) alarms() (texts []string) {
	for _, a := range b.Alarms(b.control.State()) {
		texts = append(texts, fmt.Sprint(a.Token.GetId(), " refused: ", a.Refused))
	}
	return texts
}

func TestOnlyATokenInUseIsAnnouncedBeforeItsExpiry(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		weekly := b.create("weekly", "", 90*day)
		b.create("unused", "", 90*day)
		time.Sleep(83*day - time.Hour)
		b.Note(weekly, true, false)
		require.Empty(t, b.alarms())
		time.Sleep(2 * time.Hour)
		require.Equal(t, []string{"weekly refused: false"}, b.alarms())
		time.Sleep(day)
		require.Empty(t, b.alarms())
		b.Note(weekly, false, false)
		require.Len(t, b.alarms(), 1)

		next := b.create("next", "weekly", 90*day)
		time.Sleep(time.Hour)
		require.Len(t, b.alarms(), 1, "no client has the replacement")
		b.Note(next, false, false)
		require.Empty(t, b.alarms())
		time.Sleep(time.Second)
		b.Note(weekly, true, false)
		require.Len(t, b.alarms(), 1, "a second client has the old token")
	})
}

func TestShortLivedTokensThatAreReplacedInTimeRaiseNoAlarm(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		previous := ""
		for i := range 30 {
			token := b.create(fmt.Sprint("t", i), previous, time.Hour)
			previous = token.GetId()
			for range 39 {
				b.Note(token, true, false)
				require.Empty(t, b.alarms())
				time.Sleep(time.Minute)
			}
		}
	})
}

func TestARevokedTokenIsNamedWhileItIsRefused(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		token := b.create("t", "", 90*day)
		b.apply(&clusterpb.RevokeTenantToken{Tenant: "a", Id: "t"})
		require.Empty(t, b.alarms())
		require.Nil(t, b.Find(b.control.State(), pki.Hash("another secret")))
		for range 3 {
			time.Sleep(6 * day)
			b.sweep()
			require.Equal(t, "a", b.Find(b.control.State(), token.GetHash()).Tenant)
			b.Note(token, true, true)
			require.Equal(t, []string{"t refused: true"}, b.alarms())
		}
		time.Sleep(refusedFor + time.Second)
		require.Empty(t, b.alarms())

		b.apply(&clusterpb.DeleteTenant{Id: "a"})
		b.control.PutTenant("a")
		require.Nil(t, b.Find(b.control.State(), token.GetHash()), "the token belongs to the former tenant")
		time.Sleep(removedFor)
		b.sweep()
		require.Empty(t, b.all())
	})
}

func TestRecordsAreBoundedButOutlastAControlStateThatIsBehind(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		b.Note(&clusterpb.TenantToken{Hash: pki.Hash("later")}, true, false)
		time.Sleep(30 * day)
		b.sweep()
		token := b.create("later", "", 90*day)
		for i := range maxRemoved + 10 {
			b.Note(&clusterpb.TenantToken{Hash: pki.Hash(fmt.Sprint(i))}, true, false)
		}
		b.sweep()
		require.Len(t, b.all(), maxRemoved+1)
		time.Sleep(30 * day)
		b.sweep()
		require.Len(t, b.all(), 1)
		require.NotZero(t, b.Of(token).Write)
	})
}

func TestTheLastUseSurvivesACrashAndAShutdown(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		token := b.create("t", "", 90*day)
		require.NoError(t, os.WriteFile(b.cfg.File, []byte(`{"damaged": {}}`), 0o600))
		stop := run(t, b.Tracker)
		fromFile := func() Use {
			content, err := os.ReadFile(b.cfg.File)
			require.NoError(t, err)
			restarted := b.newTracker(filepath.Join(t.TempDir(), "uses.json"))
			require.NoError(t, os.WriteFile(restarted.cfg.File, content, 0o600))
			run(t, restarted)()
			return restarted.Of(token)
		}
		saved := map[model.Time]bool{}
		for range 35 {
			b.Note(token, true, false)
			time.Sleep(time.Minute)
			last := fromFile().Write
			require.Less(t, b.Of(token).Write.Sub(last), maxUnsaved)
			saved[last] = true
		}
		require.Len(t, saved, 4, "the file is written every ten minutes")
		stop()
		require.Equal(t, b.Of(token), fromFile())
	})
}

func TestAMembersWrongClockLeavesNoUseInTheFuture(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		token := b.create("t", "", 90*day)
		use := Use{Read: b.now(), Write: b.now().Add(day)}
		b.mergeResponses([]fanout.Response[records]{{Node: "n2", Body: records{keyOf(token.GetHash()): {Use: use}}}})
		require.Equal(t, Use{Read: use.Read}, b.Of(token))
	})
}

func TestNotingAUseAllocatesNothing(t *testing.T) {
	tracker := New(Config{})
	token := &clusterpb.TenantToken{Hash: pki.Hash("t")}
	require.Zero(t, testing.AllocsPerRun(100, func() { tracker.Note(token, true, false) }))
	require.NotZero(t, tracker.Of(token).Write)
}

func TestRefusedWritesAreCriticalUntilTheTokenIsRevoked(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		var tokens []*clusterpb.TenantToken
		for _, id := range []string{"idle", "lapsed", "reader", "revoked", "revoked-early"} {
			tokens = append(tokens, b.create(id, "", time.Hour))
		}
		critical := func() (ids []string) {
			for _, token := range tokens {
				b.Note(token, token.GetId() != "reader", true)
			}
			for _, a := range b.Alarms(b.control.State()) {
				if a.Critical {
					ids = append(ids, a.Token.GetId())
				}
			}
			return ids
		}
		b.Note(tokens[0], true, false)
		time.Sleep(59 * time.Minute)
		for _, token := range tokens[1:] {
			b.Note(token, true, false)
		}
		b.apply(&clusterpb.RevokeTenantToken{Tenant: "a", Id: "revoked-early"})
		time.Sleep(2 * time.Minute)
		require.Empty(t, b.alarms())
		require.Equal(t, []string{"lapsed", "revoked"}, critical())
		b.apply(&clusterpb.RevokeTenantToken{Tenant: "a", Id: "revoked"})
		require.Equal(t, []string{"lapsed"}, critical())

		time.Sleep(2 * day)
		b.apply(&clusterpb.Expire{TokensBeforeMs: time.Now().Add(-day).UnixMilli()})
		require.Empty(t, b.control.State().Tenant("a").GetTokens())
		require.Equal(t, []string{"lapsed"}, critical(), "the leader's cleanup is no revocation")
		require.Nil(t, b.FindLapsed(b.control.State(), "revoked"))
		b.Dismiss(b.FindLapsed(b.control.State(), "lapsed").Token)
		require.Empty(t, critical())
		require.Len(t, b.alarms(), len(tokens))
	})
}
