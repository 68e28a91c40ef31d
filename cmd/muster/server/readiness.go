package server

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/muster-metrics/muster/api/admin"
	"github.com/muster-metrics/muster/api/clusterstatus"
	"github.com/muster-metrics/muster/cluster"
	"github.com/muster-metrics/muster/cluster/roster"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// readiness reports whether a node is ready, and why not. A node can be ready without a leader.
type readiness struct {
	name     string
	cluster  *cluster.Node
	joinHint func() string // returns advice for operators on how to make this node create or join a cluster
	// storageRefusal returns why the TSDB refuses samples, and whether it refuses them for all tenants.
	storageRefusal func() (reason string, all bool)

	replayed atomic.Bool // whether the tenants' WALs have been replayed
	draining atomic.Bool // whether the node is shutting down
}

// Failed returns one message per failed readiness check.
func (r *readiness) Failed() []string {
	var lines []string
	st := r.cluster.State()
	switch {
	case st.Cluster() == nil:
		return []string{"belongs to no cluster: " + r.joinHint()}
	case r.cluster.Dismissal() != nil:
		lines = append(lines, clusterstatus.DismissedText(r.cluster.Dismissal()))
	case st.Member(r.name) == nil:
		lines = append(lines, "is not a member yet")
	case st.IsHeld():
		return append([]string{st.HoldReason()}, r.cluster.Problems()...)
	case st.Member(r.name).GetState() == clusterpb.MemberState_JOINING:
		lines = append(lines, "is joining")
	case st.Member(r.name).GetState() == clusterpb.MemberState_REMOVING:
		lines = append(lines, "is being removed from the cluster")
	case r.cluster.Drains():
		lines = append(lines, r.drainingText())
	}
	if !r.replayed.Load() {
		lines = append(lines, "tenant WALs are being replayed")
	}
	if line := r.clock(); line != "" {
		lines = append(lines, line)
	}
	lines = append(lines, r.cluster.Problems()...)
	if r.draining.Load() {
		lines = append(lines, "is stopping")
	}
	return lines
}

// clock returns an error message if this node's clock is too far off, or "" otherwise.
func (r *readiness) clock() string {
	off := r.cluster.ClockOffset()
	if off.Abs() <= roster.MaxClockOffset {
		return ""
	}
	return fmt.Sprintf("the clock of %s is %v off the cluster's median, more than the allowed %v: correct the clock (is NTP running?)",
		r.name, off.Round(time.Second), roster.MaxClockOffset)
}

// mayRepair reports whether this node may start repairing missing samples from other replicas.
// Repair needs the tenants' WALs to be replayed, and a correct clock because it records local
// timestamps.
func (r *readiness) mayRepair() bool { return r.replayed.Load() && r.clock() == "" }

// refusesWrites returns the reason why this node refuses writes, or "" if it accepts them. Writes
// need a correct clock to validate timestamps and a current control state to find the replicas.
func (r *readiness) refusesWrites() string {
	if r.cluster.State().Cluster() == nil {
		return "this node belongs to no cluster yet: run `muster cluster init` or `muster cluster join`"
	}
	if err := r.cluster.Dismissal(); err != nil {
		return err.Error()
	}
	if why := r.cluster.State().HoldReason(); why != "" {
		return why
	}
	if r.cluster.Drains() {
		return r.drainingText()
	}
	if why := r.cluster.Doubt(); why != "" {
		return "the control state is being refetched from the leader: " + why
	}
	if why := cmp.Or(r.cluster.Outdated(), r.cluster.Stale()); why != "" {
		return why // a node with an outdated control state may have missed tenant deletions and token revocations
	}
	return r.clock()
}

func (r *readiness) drainingText() string {
	return fmt.Sprintf("is draining: stop it, or end the drain with `muster cluster undrain %s`", r.name)
}

// Err returns nil if the node is ready, or an error with the first failed check.
func (r *readiness) Err() error {
	if lines := r.Failed(); len(lines) > 0 {
		return fmt.Errorf("not ready: %s", lines[0])
	}
	return nil
}

// refusesReads returns an error if the store port must not serve samples. A node that is draining,
// leaving, short of disk space or has a wrong clock still serves reads, because it may hold samples
// that no other node has.
func (r *readiness) refusesReads() error {
	switch {
	case r.cluster.Dismissal() != nil:
		return errors.New(clusterstatus.DismissedText(r.cluster.Dismissal())) // this node was removed from the cluster, and other nodes serve its samples
	case r.cluster.State().Member(r.name) == nil:
		return errors.New("is not a member yet")
	case r.cluster.State().IsHeld():
		return errors.New(r.cluster.State().HoldReason())
	case !r.replayed.Load():
		return errors.New("tenant WALs are being replayed")
	case r.cluster.Doubt() != "":
		return errors.New("the control state is being refetched") // the tenants are unknown without the control state
	case r.draining.Load():
		return errors.New("is stopping")
	}
	return nil
}

// refusesStoreCalls is like refusesReads, but also returns an error if the node may have missed the revocation of a
// client certificate.
func (r *readiness) refusesStoreCalls() error {
	if why := r.cluster.Stale(); why != "" {
		return errors.New(why)
	}
	return r.refusesReads()
}

// closeIfWithdrawn closes connections after the response while a partial failure makes this node unready. Otherwise
// clients behind a TCP load balancer would stay connected to it.
func (r *readiness) closeIfWithdrawn(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		if r.cluster.IsWithdrawn() {
			w.Header().Set("Connection", "close")
		}
		next.ServeHTTP(w, req)
	})
}

// closeIfReadsRefused closes query connections after the response while this node refuses reads.
// Otherwise clients behind a TCP load balancer would stay connected to this node.
func (r *readiness) closeIfReadsRefused(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		if r.refusesReads() != nil {
			w.Header().Set("Connection", "close")
		}
		next.ServeHTTP(w, req)
	})
}

// serveHealthy handles /-/healthy.
func serveHealthy(w http.ResponseWriter, _ *http.Request) { fmt.Fprintln(w, "healthy") }

// serveTenants handles /-/ready on the write port. It has the status of ServeHTTP but not the
// reasons, which name nodes, directories and other tenants.
func (r *readiness) serveTenants(w http.ResponseWriter, req *http.Request) {
	operator := statusRecorder{header: http.Header{}, status: http.StatusOK}
	r.ServeHTTP(&operator, req)
	if operator.status != http.StatusOK {
		http.Error(w, "not ready: /-/ready on the operator port lists the reasons, for a trusted address or with a token", operator.status)
		return
	}
	fmt.Fprintln(w, "ready")
}

// serveOperators handles /-/ready on the operator port. Strangers get only the status.
func (r *readiness) serveOperators(w http.ResponseWriter, req *http.Request) {
	if admin.MayMonitor(req) {
		r.ServeHTTP(w, req)
	} else {
		r.serveTenants(w, req)
	}
}

// ServeHTTP responds with the readiness and its reasons.
func (r *readiness) ServeHTTP(w http.ResponseWriter, _ *http.Request) {
	lines := r.Failed()
	if reason := r.hold(); reason != "" {
		lines = append([]string{reason}, r.cluster.Problems()...)
	}
	trouble, all := r.storageRefusal()
	if all {
		lines = append(lines, trouble) // a node whose TSDB refuses all samples is not ready, although its store port keeps serving reads
	}
	if len(lines) == 0 {
		fmt.Fprintln(w, "ready")
		if trouble != "" {
			fmt.Fprintln(w, "but "+trouble)
		}
		return
	}
	w.WriteHeader(http.StatusServiceUnavailable)
	for _, l := range lines {
		fmt.Fprintln(w, l)
	}
}
