package entry

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/muster-metrics/muster/cluster/clustertest"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

func TestUnknownCallersWaitInLine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, begun := newJoinLimiter(), time.Now()
		var all sync.WaitGroup
		for range 5 {
			all.Go(func() {
				if err := s.Wait(t.Context()); err != nil {
					t.Error(err)
				}
			})
		}
		synctest.Wait()
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if err := s.Wait(ctx); !errors.Is(err, context.Canceled) {
			t.Errorf("a caller that has gone away: %v", err)
		}
		all.Wait()
		if took := time.Since(begun); took != 5*unknownCallEvery {
			t.Errorf("five took %v", took)
		}
	})
}

func TestWhichControlStateMayJoin(t *testing.T) {
	st := clustertest.InitialState(t)
	c := st.Cluster()
	for name, check := range map[string]struct {
		r    *clusterpb.JoinRequest
		want string
	}{
		"none": {&clusterpb.JoinRequest{}, ""},
		"this incarnation's": {
			&clusterpb.JoinRequest{HeldClusterId: c.GetId(), HeldIncarnation: c.GetIncarnation()}, "",
		},
		"another incarnation's": {
			&clusterpb.JoinRequest{HeldClusterId: c.GetId(), HeldIncarnation: c.GetIncarnation() + 1}, "repeat with --reset-control-state",
		},
		"another incarnation's, given up": {
			&clusterpb.JoinRequest{HeldClusterId: c.GetId(), HeldIncarnation: c.GetIncarnation() + 1, ResetControlState: true}, "",
		},
		"another cluster's, given up": {
			&clusterpb.JoinRequest{HeldClusterId: "other", ResetControlState: true}, "would be mixed with the samples of",
		},
		"a newer one, given up": {
			&clusterpb.JoinRequest{HeldClusterId: c.GetId(), HeldRevision: st.Revision() + 1, ResetControlState: true}, "was recovered from an older state",
		},
	} {
		refusal := checkHeldState(st, check.r)
		if (refusal == nil) != (check.want == "") || !strings.Contains(refusal.GetMessage(), check.want) {
			t.Errorf("%s: %v, want %q", name, refusal, check.want)
		}
	}
}

// The advice in a join error depends on the cause: a certificate error must not point to the
// firewall.
func TestAFailedJoinSaysWhatToDo(t *testing.T) {
	for want, err := range map[string]error{
		"through the firewall": errors.New("connect: connection refused"),
		"clocks are right":     x509.CertificateInvalidError{Reason: x509.Expired},
		"another token":        x509.UnknownAuthorityError{},
	} {
		text := explainDialError("n2", "10.0.0.1:19391", fmt.Errorf("verify certificate: %w", err)).Error()
		if !strings.Contains(text, want) || strings.Contains(text, "firewall") != strings.Contains(want, "firewall") {
			t.Errorf("%v: %s", err, text)
		}
	}
}
