package server

import (
	"errors"
	"fmt"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/muster-metrics/muster/api/admin"
	"github.com/muster-metrics/muster/cluster/roster"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// readiness says why a node is not ready. A node can be ready without a leader.
type readiness struct {
	node     *Node
	replayed atomic.Bool // the tenants' logs
	draining atomic.Bool // the node stops
}

// Failed lists the failed checks, one per line.
func (r *readiness) Failed() []string {
	var lines []string
	st := r.node.Cluster.State()
	switch {
	case st.Cluster() == nil:
		return []string{"belongs to no cluster: " + r.node.entry.wayIn()}
	case r.node.Cluster.Dismissal() != nil:
		lines = append(lines, admin.DismissedText(r.node.Cluster.Dismissal()))
	case st.Member(r.node.cfg.Name) == nil:
		lines = append(lines, "is not a member yet")
	case st.Member(r.node.cfg.Name).GetState() == clusterpb.MemberState_JOINING:
		lines = append(lines, "is joining")
	case st.Member(r.node.cfg.Name).GetState() == clusterpb.MemberState_REMOVING:
		lines = append(lines, "is being removed from the cluster")
	case r.node.Cluster.Drains():
		lines = append(lines, r.drainingText())
	}
	if !r.replayed.Load() {
		lines = append(lines, "tenants' logs are being replayed")
	}
	if line := r.clock(); line != "" {
		lines = append(lines, line)
	}
	lines = append(lines, r.node.Cluster.Problems()...)
	if r.draining.Load() {
		lines = append(lines, "is stopping")
	}
	return lines
}

// clock is an error text if this node's clock is wrong.
func (r *readiness) clock() string {
	off := r.node.Cluster.ClockOffset()
	if off.Abs() <= roster.MaxClockOffset {
		return ""
	}
	return fmt.Sprintf("the clock of %s is %v off the cluster's median, %v at most are allowed: set it right (is NTP running?)",
		r.node.cfg.Name, off.Round(time.Second), roster.MaxClockOffset)
}

// mayRepair reports whether the healer may run. It needs open tenants, and records times by this node's clock.
func (r *readiness) mayRepair() bool { return r.replayed.Load() && r.clock() == "" }

// refusesWrites is the reason why this node accepts no writes; "" if it does. Writes depend
// on its clock, which judges their samples, and on its control state, which says where they
// are stored.
func (r *readiness) refusesWrites() string {
	if r.node.Cluster.State().Cluster() == nil {
		return "this node belongs to no cluster yet: run `muster cluster init` or `muster cluster join`"
	}
	if err := r.node.Cluster.Dismissal(); err != nil {
		return err.Error()
	}
	if r.node.Cluster.Drains() {
		return r.drainingText()
	}
	if why := r.node.Cluster.Doubt(); why != "" {
		return "its control state is being fetched anew from the leader: " + why
	}
	if why := r.node.Cluster.Outdated(); why != "" {
		return why // it may not know of tenants and tokens that were revoked
	}
	return r.clock()
}

func (r *readiness) drainingText() string {
	return fmt.Sprintf("is draining: stop it, or end the drain with `muster cluster undrain %s`", r.node.cfg.Name)
}

// Err is nil if the node is ready.
func (r *readiness) Err() error {
	if lines := r.Failed(); len(lines) > 0 {
		return fmt.Errorf("not ready: %s", lines[0])
	}
	return nil
}

// refusesReads is an error if the store door must not serve samples. A node that is
// draining, leaving or short of disk, or has a wrong clock, is still read: it may have
// samples that no other node has.
func (r *readiness) refusesReads() error {
	switch {
	case r.node.Cluster.Dismissal() != nil:
		return errors.New(admin.DismissedText(r.node.Cluster.Dismissal())) // other nodes serve its samples
	case r.node.Cluster.State().Member(r.node.cfg.Name) == nil:
		return errors.New("is not a member yet")
	case !r.replayed.Load():
		return errors.New("tenants' logs are being replayed")
	case r.node.Cluster.Doubt() != "":
		return errors.New("its control state is being fetched anew") // without it the tenants are unknown
	case r.draining.Load():
		return errors.New("is stopping")
	}
	return nil
}

// closeUnlessRead closes the connections of queries while this node cannot be read. Behind a load balancer for
// TCP the clients would stay with it.
func (r *readiness) closeUnlessRead(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		if r.refusesReads() != nil {
			w.Header().Set("Connection", "close")
		}
		next.ServeHTTP(w, req)
	})
}

// ServeHTTP answers /-/ready.
func (r *readiness) ServeHTTP(w http.ResponseWriter, _ *http.Request) {
	lines := r.Failed()
	trouble, all := r.node.TSDB.RefusalReason()
	if all {
		lines = append(lines, trouble) // the store door does not check this: reads continue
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
