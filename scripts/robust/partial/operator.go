package partial

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
)

const (
	revocationBound = 35 * time.Second // from the revocation
	catchUpBound    = 90 * time.Second // from the deployment of large rules
	// localTenants needs a token, but no leader.
	localTenants = "/api/v1/tenants?consistency=local"
)

var operatorClient = &http.Client{Timeout: requestTimeout, Transport: &http.Transport{
	TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, //nolint:gosec // the private network has only this test's nodes
	IdleConnTimeout: requestTimeout,
}}

// change creates a tenant through the witness.
func (t *trial) change(ctx context.Context) error {
	began := t.elapsed()
	if err := t.createTenant(ctx, "late-"+t.name); err != nil {
		return fmt.Errorf("a change on %s at %s: %w", t.witness.Name, seconds(began), err)
	}
	t.note("a change took %s", seconds(t.elapsed()-began))
	return nil
}

// changeAtOnce makes Raft write to the hung disk before any node has noticed the fault.
func (t *trial) changeAtOnce(ctx context.Context) error {
	if err := t.createTenant(ctx, "early-"+t.name); err != nil && !t.onLeader {
		return fmt.Errorf("a change at the start of the fault: %w", err)
	}
	return nil
}

func (t *trial) createTenant(ctx context.Context, id string) error {
	a, err := t.witness.Admin(ctx, http.MethodPut, "/api/v1/tenants/"+id, nil, struct{}{})
	if err == nil && a.Status/100 != 2 {
		return fmt.Errorf("%d %s", a.Status, a.Body)
	}
	return err
}

// checkDrainRefused tries to drain a working node. The refusal must name the failed node.
func (t *trial) checkDrainRefused(ctx context.Context) error {
	name := t.witness.Name
	a, err := t.witness.Admin(ctx, http.MethodPost, "/api/v1/cluster/members/"+name+"/drain", nil, struct{}{})
	named := slices.ContainsFunc(t.affected, func(n *fleet.Node) bool { return strings.Contains(string(a.Body), n.Name) })
	if err == nil && a.Status/100 == 4 && named {
		t.note("drain refused")
		return nil
	}
	wrong := fmt.Errorf("the drain of %s was not refused because of the fault: %d %.400s", name, a.Status, a.Body)
	_, undoErr := t.witness.CLI(ctx, "cluster", "undrain", name)
	return errors.Join(wrong, err, undoErr)
}

func (t *trial) checkLinksReported(ctx context.Context) error {
	var v fleet.Verification
	if _, err := t.witness.AdminGet(ctx, "/api/v1/cluster/verify", &v); err != nil {
		return err
	}
	for _, c := range v.Checks {
		if c.Check == "links" && !c.OK && t.namesAffected(c.Detail) {
			return nil
		}
	}
	return fmt.Errorf("cluster verify does not report the link: %+v", v.Checks)
}

// createToken creates an admin token, and waits until the victim accepts it.
func (t *trial) createToken(ctx context.Context) error {
	if err := t.leader.CLIJSON(ctx, &t.token, "token", "create", "--role", "admin"); err != nil {
		return fmt.Errorf("create a token: %w", err)
	}
	return t.awaitTokenStatus(ctx, t.victim, requestTimeout, http.StatusOK)
}

func (t *trial) useToken(ctx context.Context, n *fleet.Node, method, path string, body []byte) (fleet.Answer, error) {
	return fleet.Ask(ctx, operatorClient, method, "https://"+n.HTTP+path, map[string]string{"Authorization": "Bearer " + t.token.Token}, body)
}

func (t *trial) awaitTokenStatus(ctx context.Context, n *fleet.Node, limit time.Duration, want ...int) error {
	return fleet.AwaitWithin(ctx, limit, pollInterval, func(ctx context.Context) error {
		a, err := t.useToken(ctx, n, http.MethodGet, localTenants, nil)
		if err == nil && !slices.Contains(want, a.Status) {
			return fmt.Errorf("%s responds to the token with %d instead of %v: %.200q", n.Name, a.Status, want, a.Body)
		}
		return err
	})
}

func (t *trial) revokeAfterElection(ctx context.Context) error {
	if err := t.waitUntil(ctx, t.electionBound); err != nil {
		return err
	}
	return t.revoke(ctx)
}

// revoke revokes the token. It must change nothing from then on, and every node must soon refuse it.
func (t *trial) revoke(ctx context.Context) error {
	began := time.Now()
	if _, err := t.witness.CLI(ctx, "token", "revoke", t.token.ID); err != nil {
		return fmt.Errorf("revoke the token on %s: %w", t.witness.Name, err)
	}
	// The response proves nothing, because the change could also be applied after an error.
	path := "/api/v1/tenants/revoked-" + t.name
	_, _ = t.useToken(ctx, t.victim, http.MethodPut, path, []byte("{}"))
	for _, n := range t.Fleet.Nodes {
		if err := t.awaitTokenStatus(ctx, n, revocationBound-time.Since(began), http.StatusUnauthorized, http.StatusServiceUnavailable); err != nil {
			return fmt.Errorf("%v after the revocation: %w", revocationBound, err)
		}
	}
	t.note("token refused in %s", seconds(time.Since(began)))
	a, err := t.witness.Admin(ctx, http.MethodGet, path, nil, nil)
	if err == nil && a.Status != http.StatusNotFound {
		return fmt.Errorf("expected 404 for the tenant that the revoked token tried to create: %d %.200s", a.Status, a.Body)
	}
	return err
}

// deployLargeRules applies 3 MB of rules, and revokes the token. Every node must apply both during the fault.
func (t *trial) deployLargeRules(ctx context.Context) error {
	files, err := t.writeLargeRules()
	if err != nil {
		return err
	}
	if _, err := t.leader.CLI(ctx, append([]string{"rules", "apply", "--tenant", probeTenant}, files...)...); err != nil {
		return fmt.Errorf("apply large rules on %s, at %s: %w", t.leader.Name, seconds(t.elapsed()), err)
	}
	t.check(t.revoke(ctx))
	for _, n := range t.Fleet.Nodes {
		if err := t.awaitTokenStatus(ctx, n, catchUpBound-t.elapsed(), http.StatusUnauthorized); err != nil {
			return fmt.Errorf("%s has not caught up within %v: %w", n.Name, catchUpBound, err)
		}
	}
	t.note("caught up %s", seconds(t.elapsed()))
	return nil
}
