package certs

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"time"

	"github.com/muster-metrics/muster/cluster/pki"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// Issue records a client certificate in the control state and has it signed.
func (c *Keeper) Issue(ctx context.Context, r state.CertificateRequest, propose func(context.Context, *clusterpb.Command) (*clusterpb.ProposeResponse, error)) (*state.SignedCertificate, error) {
	cmd, err := r.Command(c.Clock.Now())
	if err != nil {
		return nil, err
	}
	serial := cmd.GetIssueCertificate().GetCertificate().GetSerial()
	answer, err := propose(ctx, cmd)
	if err != nil {
		return nil, err
	}
	if answer.GetRefusal() != nil {
		return nil, &state.RefusedError{Refusal: answer.GetRefusal()}
	}
	chain, err := c.requestRecorded(ctx, &clusterpb.RenewRequest{Csr: r.CSR, Serial: serial, Revision: answer.GetRevision()})
	if err != nil {
		return nil, fmt.Errorf("the certificate was recorded as %s but could not be signed; issue another: %w", serial, err)
	}
	st := c.Raft.State()
	bundle, err := committedCAs(st)
	if err != nil {
		return nil, err
	}
	record := st.IssuedCertificate(serial)
	if record == nil {
		return nil, fmt.Errorf("the certificate %s was revoked while it was being issued", serial)
	}
	return &state.SignedCertificate{Chain: chain, Roots: bundle.Roots(), Record: record, Answer: answer}, nil
}

// requestRecorded obtains the signature for a client certificate that is already recorded in the
// control state. During a CA rotation it waits for a member that has the new CA's key, which voters
// receive within seconds.
func (c *Keeper) requestRecorded(ctx context.Context, r *clusterpb.RenewRequest) ([]byte, error) {
	ctx, cancel := c.Timing.Bound(ctx)
	defer cancel()
	for {
		chain, err := c.RequestSigned(ctx, r)
		if !errors.Is(err, errOldCA) || c.Raft.Pause(ctx) != nil {
			return chain, err
		}
	}
}

// RequestSigned has a certificate request signed with the newest CA's key, by this node or another
// member. If no reachable member has that key, it falls back to the previous CA. For a client
// certificate it returns errOldCA instead, because dropping the previous CA would invalidate the
// certificate before the expiry time recorded in the control state.
func (c *Keeper) RequestSigned(ctx context.Context, r *clusterpb.RenewRequest) ([]byte, error) {
	var newest pki.Fingerprint
	if bundle, err := committedCAs(c.Raft.State()); err == nil {
		newest = bundle.Fingerprint()
	}
	previous, err := c.Sign(ctx, r)
	if err == nil && SignedBy(previous, newest) || err != nil && !errors.Is(err, pki.ErrNotFound) {
		return previous, err
	}
	failed := []error{errors.New("no member with the CA's key has responded")}
	for _, name := range c.signers() {
		chain, err := c.signAt(ctx, name, r)
		switch {
		case err != nil:
			failed = append(failed, fmt.Errorf("%s: %w", name, err))
		case SignedBy(chain, newest):
			return chain, nil
		default:
			previous = chain
		}
	}
	switch {
	case previous == nil:
		return nil, errors.Join(failed...)
	case r.GetSerial() != "":
		return nil, errOldCA
	}
	return previous, nil
}

// signers returns the other members in the order in which they are asked to sign.
func (c *Keeper) signers() []string {
	e := c.Raft.Engine()
	if e == nil {
		return nil
	}
	leader, _ := c.Finder.Leader()
	return signerOrder(c.Name, leader, c.Members.Names(), e.Voters())
}

// signerOrder puts the leader and the voters first: they should have the CA's key.
func signerOrder(self, leader string, names []string, voters map[string]bool) []string {
	rank := func(name string) int {
		switch {
		case name == leader:
			return 0
		case voters[name]:
			return 1
		default:
			return 2
		}
	}
	others := slices.DeleteFunc(slices.Clone(names), func(name string) bool { return name == self })
	slices.SortStableFunc(others, func(a, b string) int { return rank(a) - rank(b) })
	return others
}

func (c *Keeper) signAt(ctx context.Context, name string, r *clusterpb.RenewRequest) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, c.Timing.Wait)
	defer cancel()
	conn, err := c.Door.Dial(ctx, name)
	if err != nil {
		return nil, err
	}
	answer, err := clusterpb.NewControlClient(conn).Renew(ctx, r)
	return answer.GetCertificates(), err
}

// Sign signs a request with this node's CA key. A request without a serial number must be for a
// member's key; otherwise it must be for the key recorded under that serial number. The error wraps
// pki.ErrNotFound if this node has no CA key.
func (c *Keeper) Sign(ctx context.Context, r *clusterpb.RenewRequest) ([]byte, error) {
	ca, err := c.Dir.CA()
	if err != nil {
		return nil, fmt.Errorf("load the CA key: %w", err)
	}
	if r.GetSerial() == "" {
		return signMember(ca, c.Raft.State(), r.GetCsr(), c.Timing.Certificate, c.Clock.Now())
	}
	if err := c.Raft.FSM.WaitApplied(ctx, r.GetRevision()); err != nil {
		return nil, err
	}
	return signRecorded(ca, c.Raft.State(), r, c.Clock.Now())
}

// signMember signs a certificate for the member that has the request's key.
func signMember(ca *pki.CA, st *state.State, csr []byte, life time.Duration, now time.Time) ([]byte, error) {
	req, err := pki.ParseRequest(csr)
	if err != nil {
		return nil, err
	}
	for _, m := range st.Members() {
		if !bytes.Equal(m.GetKeyHash(), req.KeyHash()) {
			continue
		}
		id := pki.Identity{Cluster: st.Cluster().GetId(), Role: pki.RoleNode, Name: m.GetName(), Incarnation: m.GetIncarnation()}
		hosts := []string{m.GetName(), pki.SharedHost}
		if host, _, err := net.SplitHostPort(m.GetAddress()); err == nil {
			hosts = append(hosts, host)
		}
		return ca.Grant(req, pki.Grant{Identity: id, Life: life, Hosts: hosts}, now)
	}
	return nil, errors.New("the request's key does not belong to a member")
}

// signRecorded signs a client certificate with the identity and expiry recorded in the control
// state.
func signRecorded(ca *pki.CA, st *state.State, r *clusterpb.RenewRequest, now time.Time) ([]byte, error) {
	req, err := pki.ParseRequest(r.GetCsr())
	if err != nil {
		return nil, err
	}
	serial, err := pki.ParseSerial(r.GetSerial())
	if err != nil {
		return nil, err
	}
	i := st.IssuedCertificate(r.GetSerial())
	if i == nil || !bytes.Equal(i.GetKeyHash(), req.KeyHash()) {
		return nil, errors.New("no certificate is on record for the request's key")
	}
	return ca.Grant(req, pki.Grant{
		Identity: pki.Identity{Cluster: st.Cluster().GetId(), Role: i.GetRole(), Name: i.GetName(), Tenant: i.GetTenant()},
		Life:     time.UnixMilli(i.GetExpiresMs()).Sub(now), Serial: serial,
	}, now)
}

// SignOwn signs this node's own certificate with ca and saves it. If the node already uses a
// certificate, the new certificate replaces it for future handshakes.
func (c *Keeper) SignOwn(ca *pki.CA) (*pki.Credentials, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	csr, err := c.request()
	if err != nil {
		return nil, err
	}
	chain, err := signMember(ca, c.Raft.State(), csr, c.Timing.Certificate, c.Clock.Now())
	if err != nil {
		return nil, err
	}
	creds, err := c.Dir.SaveCertificate(chain)
	if err == nil && c.Door.Credentials() != nil {
		c.Door.SetIdentity(creds)
	}
	return creds, err
}

// SignedBy reports whether a PEM chain was signed by the CA with the given fingerprint.
func SignedBy(chain []byte, ca pki.Fingerprint) bool {
	signer, err := pki.SignerOfChain(chain)
	return err == nil && signer == ca
}
