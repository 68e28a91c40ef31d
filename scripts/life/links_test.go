package life

import (
	"cmp"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/api/clusterstatus"
	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/scripts/testkit/apitest"
)

// Stretched timing prolongs these bounds.
const (
	// linkFailover is the time after a fault from which ready nodes must serve all requests.
	linkFailover = 45 * time.Second
	// revocationDelay is the time for which a node that reaches a working member may accept a revoked token.
	revocationDelay = 35 * time.Second
)

// linkFault is a fault of the links from some nodes to one node. The other nodes form a working majority.
type linkFault struct {
	kind string
	from []*node
	to   *node
}

// The kinds of a linkFault.
const (
	bothWays    = "packets in both directions"
	oneWay      = "packets"
	connections = "connections"
)

func (c *cluster) closedPort(n *node) linkFault { return linkFault{connections, c.except(n), n} }

// breakLinks starts a fault.
func (c *cluster) breakLinks(f linkFault) (mend func()) {
	set := func(broken bool) {
		c.setFault(faultCutOff, broken, f.to)
		for _, n := range f.from {
			from, to := n.cfg.Advertise, f.to.cfg.Advertise
			c.Block(from, to, broken && f.kind == connections)
			c.Cut(from, to, broken && f.kind != connections)
			c.Cut(to, from, broken && f.kind == bothWays)
		}
	}
	c.note("%s from %v to %s are dropped; %s leads", f.kind, f.from, f.to, c.leader())
	set(true)
	return func() {
		c.note("the links work again")
		set(false)
	}
}

// leader returns the node that considers itself the leader.
func (c *cluster) leader() (leader *node) {
	c.await("a node leads", c.timing.Stretch(linkFailover), func() error {
		for _, leader = range c.running() {
			if name, _ := leader.run.Cluster.Leader(); name == leader.cfg.Name {
				return nil
			}
		}
		return errors.New("there is no leader")
	})
	return leader
}

// status returns the leader's status, even if the command fails because the cluster is unhealthy.
func (c *cluster) status() (status clusterstatus.Status, err error) {
	out, failed := c.try(c.leader(), "cluster", "status", "-o", "json")
	if err := json.Unmarshal([]byte(out), &status); err != nil {
		return status, cmp.Or(failed, err)
	}
	return status, nil
}

func (x *chaos) somePair() linkFault {
	ends := x.some(2)
	return linkFault{pick(x, []string{bothWays, oneWay, connections}), ends[:1], ends[1]}
}

func (x *chaos) somePort() linkFault {
	leader := x.leader()
	return x.closedPort(pick(x, []*node{leader, pick(x, x.except(leader))}))
}

func (x *chaos) breakPair() { x.outlastLinkFault(x.somePair) }

func (x *chaos) closePort() { x.outlastLinkFault(x.somePort) }

// outlastLinkFault checks that the majority goes on during a fault. The audits of the rules allow it one failover.
func (x *chaos) outlastLinkFault(choose func() linkFault) {
	x.recover()
	t, began := x.tenants[0], time.Now()
	mend := x.breakAndCheck(choose())
	if t.hasThreeReplicas() {
		if x.oneIn(2) {
			x.awaitUpload(t, began)
		}
		x.sendConflictsToAll(t) // This comes last, because a tie may need the unreachable replica's vote.
	}
	mend()
	x.recover()
}

// breakAndCheck starts a fault and revokes a token. It then checks the token, the status and the ready nodes.
func (c *cluster) breakAndCheck(f linkFault) (mend func()) {
	var made struct{ ID, Token string }
	require.NoError(c.t, json.Unmarshal([]byte(c.must(c.leader(), "token", "create", "--role", "viewer", "-o", "json")), &made))
	c.await("all nodes accept the token", time.Hour, func() error { return c.checkToken(made.Token, http.StatusOK) })
	mend = c.breakLinks(f)
	settled := time.Now().Add(c.timing.Stretch(linkFailover))
	c.operate("token", "revoke", made.ID)
	c.sleep(c.timing.Stretch(revocationDelay))
	c.expect("a revoked token is not refused", c.checkToken(made.Token, http.StatusUnauthorized, http.StatusServiceUnavailable))
	c.sleep(time.Until(settled))
	c.expect("the status is wrong", c.checkImpaired(f))
	tolerant := slices.DeleteFunc(c.liveTenants(), func(t *tenant) bool { return !t.hasThreeReplicas() })
	c.expect("requests fail during a fault of links", c.checkReadyNodesServe(len(c.nodes)-1, tolerant))
	return mend
}

// expect ends the test if a check has failed.
func (c *cluster) expect(failure string, err error) {
	if err != nil {
		c.fail("%s: %v", failure, err)
	}
	c.stopIfFailed()
}

// checkToken returns an error unless each node responds to an operator token with one of the given statuses. The
// request needs no leader.
func (c *cluster) checkToken(token string, want ...int) error {
	client := &http.Client{Transport: &http.Transport{
		DialContext:       c.Client.Transport.(*http.Transport).DialContext,
		TLSClientConfig:   &tls.Config{InsecureSkipVerify: true},
		DisableKeepAlives: true,
	}}
	header := map[string]string{"Authorization": "Bearer " + token}
	for _, n := range c.running() {
		a, err := fleet.Ask(c.t.Context(), client, http.MethodGet, "https://"+n.cfg.HTTP+"/api/v1/settings?consistency=local", header, nil)
		if err != nil || !slices.Contains(want, a.Status) {
			return cmp.Or(err, fmt.Errorf("%s responds with status %d: %.300s", n, a.Status, a.Body))
		}
	}
	return nil
}

// checkImpaired returns an error unless the status is unhealthy, and marks only a node that all broken links share.
func (c *cluster) checkImpaired(f linkFault) error {
	status, err := c.status()
	if err != nil {
		return err
	}
	ends := []string{f.to.cfg.Name}
	if len(f.from) == 1 {
		ends = append(ends, f.from[0].cfg.Name)
	}
	impaired := slices.DeleteFunc(status.Nodes, func(n clusterstatus.NodeStatus) bool { return n.Impaired == "" })
	if status.Healthy || len(impaired) != 1 || !slices.Contains(ends, impaired[0].Name) {
		return fmt.Errorf("want one of %v impaired, got %+v and the problems %q", ends, impaired, status.Problems)
	}
	return nil
}

// checkReadyNodesServe returns an error unless enough nodes are ready, and each of them serves the tenants' writes and
// queries at the first attempt.
func (c *cluster) checkReadyNodesServe(minReady int, tenants []*tenant) error {
	var ready []*node
	var reasons []string
	for _, n := range c.running() {
		a, err := fleet.Ask(c.t.Context(), c.Client, http.MethodGet, "http://"+n.cfg.HTTP+"/-/ready", nil, nil)
		if err == nil && a.Status == http.StatusOK {
			ready = append(ready, n)
		} else {
			reasons = append(reasons, fmt.Sprintf("%s: %s", n, a.Body))
		}
	}
	if len(ready) < minReady {
		return fmt.Errorf("only %v are ready: %q", ready, reasons)
	}
	for _, t := range tenants {
		body := t.request("m", 1, t.sendNewSeries(0)) // The sender's copy enters the ledger.
		time.Sleep(time.Second)
		for _, n := range ready {
			if status, text := t.post(n, body, 0); status/100 != 2 {
				return fmt.Errorf("%s is ready, but a write of tenant %s got status %d: %s", n, t.name, status, text)
			}
			if err := t.read(n, maxLateness); err != nil {
				return fmt.Errorf("%s is ready, but %w", n, err)
			}
		}
	}
	return nil
}

// awaitUpload waits for the first window whose blocks are written after the given time. The deadline is earlier than
// the timeout after which nodes replace a builder.
func (c *cluster) awaitUpload(t *tenant, after time.Time) {
	const cutDelay, uploadDelay = time.Hour, 2 * time.Hour // both after the window's end
	start := latest(after.Add(-cutDelay), t.created.Add(c.scrape)).Truncate(blockDuration)
	deadline := start.Add(blockDuration + uploadDelay)
	c.await("a block is uploaded during the fault", max(time.Until(deadline), time.Minute), func() error {
		blocks, err := apitest.ListBlocks(c.bucket())
		if slices.ContainsFunc(blocks, func(b apitest.Block) bool { return t.ownsBlock(b) && b.MaxTime > start.UnixMilli() }) {
			return nil
		}
		return cmp.Or(err, fmt.Errorf("tenant %s has no block after %s", t.name, age(start)))
	})
}

// sendConflictsToAll sends other values for acknowledged samples through every node, so that they reach any replica
// that has missed the samples.
func (c *cluster) sendConflictsToAll(t *tenant) {
	c.note("all nodes get conflicting values")
	sent := t.sendNewSeries(0)
	c.sleep(time.Second)
	c.await("the samples are acknowledged", failoverTimeout, t.checkSent)
	for _, n := range c.nodes {
		if status, text := t.post(n, t.request("m", -1, sent), 0); status != http.StatusBadRequest && status != http.StatusServiceUnavailable {
			c.fail("conflicting values got status %d from %s: %s", status, n, text)
		}
	}
	for _, n := range c.nodes {
		_ = t.read(n, time.Hour) // A wrong result fails the test.
	}
	t.compareRecentFolds()
	c.sleep(c.scrape)
}

// testTolerance tests the status during a fault of links, and then during the recovery from it. The second ring has
// three replicas meanwhile, because the tolerance is otherwise always 0.
func (x *chaos) testTolerance() {
	x.recover()
	usual := x.factors["pair"]
	x.setFactor("pair", 3)
	x.settle()
	f := pick(x, []func() linkFault{x.somePair, x.somePair, x.somePort})()
	victims := x.except(f.to, f.from[0]) // Killing an end of a link would end the fault.
	mend := x.breakLinks(f)
	killed := x.killIfTolerated(pick(x, victims))
	mend()
	if !killed {
		x.killIfTolerated(pick(x, x.nodes))
	}
	x.await("the cluster is healthy", recoveryTimeout, x.checkHealthy)
	x.setFactor("pair", usual)
	x.recover()
}

// claimsTolerance reports whether the status claims a failure tolerance for a minute that begins within a minute.
func (c *cluster) claimsTolerance() bool {
	const pollsPerMinute = 6
	for polls, claims := 0, 0; polls-claims <= pollsPerMinute; polls++ {
		claims++
		if status, err := c.status(); err != nil || status.FailureTolerance < 1 {
			claims = 0
		}
		if claims > pollsPerMinute {
			return true
		}
		c.sleep(c.timing.Stretch(time.Minute) / pollsPerMinute)
	}
	return false
}

// killIfTolerated kills and restarts a node if the status claims a tolerance. All tenants must work meanwhile.
func (c *cluster) killIfTolerated(n *node) (killed bool) {
	if !c.claimsTolerance() {
		c.note("the status claims no tolerance")
		return false
	}
	c.note("the status claims a tolerance, and %s is killed", n)
	c.kill(n)
	c.sleep(c.timing.Stretch(linkFailover))
	c.expect("requests fail although the status claimed a tolerance", c.checkReadyNodesServe(len(c.nodes)/2, c.tenants))
	c.start(n)
	return true
}

// TestTheMajorityGoesOnWithBrokenLinks checks the bounds with production timing.
func TestTheMajorityGoesOnWithBrokenLinks(t *testing.T) {
	testkit.Story(t)
	s := production
	s.slots = stretched.slots
	s.noBucket = true
	s.ruleInterval = 10 * time.Second
	simulate(t, s, 3, func(c *cluster) {
		kept := c.createTenant("kept", "default", "all", day)
		mend := c.breakAndCheck(c.closedPort(c.leader()))
		mend()
		c.await("the cluster is healthy", 10*time.Minute, c.checkHealthy)
		c.endOutages()

		followers := c.except(c.leader())
		mend = c.breakAndCheck(linkFault{bothWays, followers[:1], followers[1]})
		now := time.Now()
		require.False(c.t, c.killIfTolerated(c.leader()))
		c.await("the followers are repaired without their link", 3*time.Minute, func() error { return c.checkStores(now) })
		c.sendConflictsToAll(kept)
		mend()
		c.await("the cluster is healthy", 10*time.Minute, c.checkHealthy)
		c.endOutages()
		require.True(c.t, c.killIfTolerated(c.leader()))
	})
}
