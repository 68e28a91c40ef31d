package certs

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/muster-metrics/muster/cluster/consensus"
	"github.com/muster-metrics/muster/cluster/door"
	"github.com/muster-metrics/muster/cluster/pki"
	"github.com/muster-metrics/muster/cluster/roster"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cluster/timing"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// renewRetry is how long this node waits after a renewal that failed: the certificate has days
// left then.
const renewRetry = 5 * time.Minute

var errOldCA = errors.New("no member that has the new CA's key has answered yet")

// Keeper keeps this node's certificate valid, the trusted CAs up to date, and, on
// voters, the CA's key. It signs certificates for others if it has that key.
//
// The files lie in pki/.
type Keeper struct {
	Name     string
	Timing   timing.Timing
	Log      *slog.Logger
	Door     *door.Door
	Raft     *consensus.Host
	Members  *roster.Members
	Contacts *roster.Contacts           // what the leader has heard of the members
	Healths  func() []*clusterpb.Health // how all members are, on any node
	Clock    *roster.Clock
	Finder   roster.LeaderFinder
	Report   timing.Notifier // rung if the next heartbeat has something new to tell
	Recheck  timing.Notifier // rung if this node's certificate or the trusted CAs may have to change

	Dir *pki.Dir
	// mu serialises changes of the certificate, the trusted CAs and the CA's key.
	mu timing.Mutex
	// CAKey is the CA whose key this node has; nil: none.
	CAKey atomic.Pointer[pki.Fingerprint]
	// retryAt is when the loop may try again after a renewal that failed, unless there is a
	// newer CA.
	retryAt time.Time

	renewals, failures atomic.Int64
}

// Open opens pki/ and makes this node's key if there is none.
func (c *Keeper) Open(dataDir string) error {
	var err error
	if c.Dir, err = pki.OpenDir(filepath.Join(dataDir, "pki")); err != nil {
		return err
	}
	if _, err := c.Dir.Key(); err != nil {
		return fmt.Errorf("this node's key: %w", err)
	}
	return nil
}

// Run renews this node's certificate long before it ends, and keeps the trusted CAs and
// the CA's key as the control state wants them, until ctx ends.
func (c *Keeper) Run(ctx context.Context) {
	for {
		if c.Door.Credentials() != nil {
			c.TrustCommittedCAs()
			c.renewIfDue(ctx)
			c.sendCAKeyToLeader(ctx)
		}
		select {
		case <-ctx.Done():
			return
		case <-c.Recheck:
		case <-time.After(2 * c.Timing.Report):
		}
	}
}

// renewIfDue renews the certificate if it is time, or if a newer CA is to sign it.
func (c *Keeper) renewIfDue(ctx context.Context) {
	creds := c.Door.Credentials()
	due, newCA := !c.Clock.Earliest().Before(creds.RenewAt()) || !c.isValid(creds), creds.CA() != creds.CAs.Fingerprint()
	if !newCA && (!due || time.Now().Before(c.retryAt)) {
		return
	}
	asking, cancel := context.WithTimeout(ctx, c.Timing.Ask)
	defer cancel()
	err := c.Renew(asking, !due)
	switch {
	case err == nil, ctx.Err() != nil:
	case errors.Is(err, errOldCA):
		c.Log.Debug("no certificate of the new CA yet", "err", err)
	default:
		c.failures.Add(1)
		c.retryAt = time.Now().Add(min(renewRetry, c.Timing.Certificate/20))
		c.Log.Warn("this node's certificate is not renewed; this is tried again", "expires", creds.Expires(), "err", err)
	}
}

// isValid reports whether a certificate is valid at the cluster time. One that was signed while
// all clocks were ahead is not valid yet, and is replaced like one that has expired.
func (c *Keeper) isValid(creds *pki.Credentials) bool {
	now := c.Clock.Now()
	return !now.Before(creds.Certificate.Leaf.NotBefore) && !now.After(creds.Expires())
}

// Renew gets a new certificate and shows it from then on. With onlyNewest it accepts
// none but of the newest CA.
func (c *Keeper) Renew(ctx context.Context, onlyNewest bool) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	next, err := c.requestNext(ctx, onlyNewest)
	if err != nil {
		return fmt.Errorf("renew the certificate: %w", err)
	}
	c.Door.SetIdentity(next)
	c.renewals.Add(1)
	c.Report.Notify()
	c.Log.Info("certificate renewed", "expires", next.Expires(), "renew_at", next.RenewAt(), "ca", next.CA().Short())
	return nil
}

func (c *Keeper) requestNext(ctx context.Context, onlyNewest bool) (*pki.Credentials, error) {
	csr, err := c.request()
	if err != nil {
		return nil, err
	}
	creds := c.Door.Credentials()
	chain, err := c.RequestSigned(ctx, &clusterpb.RenewRequest{Csr: csr})
	if err != nil && !c.isValid(creds) {
		chain, err = c.renewExpired(ctx, csr, creds)
	}
	if err == nil && onlyNewest && !SignedBy(chain, creds.CAs.Fingerprint()) {
		err = errOldCA
	}
	if err != nil {
		return nil, err
	}
	return c.Dir.SaveCertificate(chain)
}

// request is a certificate request for this node's key.
func (c *Keeper) request() ([]byte, error) {
	key, err := c.Dir.Key()
	if err != nil {
		return nil, fmt.Errorf("this node's key: %w", err)
	}
	return pki.NewRequest(key, c.Name)
}

// TrustCommittedCAs makes this node trust the CAs of the control state. The CA that has
// signed this node's certificate stays until there is another certificate. A state from
// before this node joined again changes nothing: its CAs may be of a cluster that this
// node has left.
func (c *Keeper) TrustCommittedCAs() {
	c.mu.Lock()
	defer c.mu.Unlock()
	behind := c.Raft.FSM.Behind() // before the state, which may catch up in between
	creds, st := c.Door.Credentials(), c.Raft.State()
	if creds == nil || st.Cluster() == nil || behind {
		return
	}
	// Nearly always they are the same. Parsing them would check signatures.
	if !bytes.Equal(st.Cluster().GetCaCertificates(), creds.CAs.PEM()) {
		if creds = c.trust(st, creds); creds == nil {
			return
		}
	}
	c.settleCAKey(st, creds.CAs.Fingerprint())
}

// trust returns credentials with the CAs of the state and shows them from then on. It
// returns nil if the CAs cannot be read or saved.
func (c *Keeper) trust(st *state.State, creds *pki.Credentials) *pki.Credentials {
	want, err := committedCAs(st)
	if err != nil {
		c.Log.Error("the cluster's CA certificates cannot be read", "err", err)
		return nil
	}
	if signer := creds.CAs.SignerOf(creds.Certificate.Leaf); signer != nil && !want.Has(pki.FingerprintOf(signer)) {
		want = pki.NewBundle(signer).With(want)
	}
	if bytes.Equal(want.PEM(), creds.CAs.PEM()) {
		return creds
	}
	if err := c.Dir.SaveBundle(want); err != nil {
		c.Log.Error("the cluster's CA certificates cannot be saved", "err", err)
		return nil
	}
	if creds, err = c.Dir.Credentials(); err != nil {
		c.Log.Error("this node's certificate cannot be read", "err", err)
		return nil
	}
	c.Door.SetIdentity(creds)
	c.Report.Notify()
	c.Log.Info("trusted CAs changed", "cas", len(want.Certificates()), "newest", want.Fingerprint().Short())
	return creds
}

func committedCAs(st *state.State) (*pki.Bundle, error) {
	return pki.ParseBundle(st.Cluster().GetCaCertificates())
}

// FillReport says in a heartbeat how this node's certificate is.
func (c *Keeper) FillReport(r *clusterpb.Report) {
	creds := c.Door.Credentials()
	if creds == nil {
		return
	}
	ca := creds.CA()
	r.CertificateExpiresMs, r.CertificateRenewAtMs = creds.Expires().UnixMilli(), creds.RenewAt().UnixMilli()
	r.CertificateCa = ca[:]
	for _, cert := range creds.CAs.Certificates() {
		f := pki.FingerprintOf(cert)
		r.TrustedCas = append(r.TrustedCas, f[:])
	}
	if held := c.CAKey.Load(); held != nil {
		r.CaKey = held[:]
	}
}

// Collectors are the metrics of certificate and CA; times are 0 without one.
func (c *Keeper) Collectors(gauge func(string, string, func() float64) prometheus.Collector) []prometheus.Collector {
	counter := func(name, help string, n *atomic.Int64) prometheus.Collector {
		return prometheus.NewCounterFunc(prometheus.CounterOpts{Name: name, Help: help}, func() float64 { return float64(n.Load()) })
	}
	at := func(f func(*pki.Credentials) time.Time) func() float64 {
		return func() float64 {
			if creds := c.Door.Credentials(); creds != nil {
				return float64(f(creds).Unix())
			}
			return 0
		}
	}
	return []prometheus.Collector{
		counter("muster_cluster_certificate_renewals_total", "Certificates that this node has got in the place of its own.", &c.renewals),
		counter("muster_cluster_certificate_renewals_failed_total", "Renewals of this node's certificate that failed; they are tried again.", &c.failures),
		gauge("muster_cluster_certificate_expires_timestamp_seconds", "When this node's certificate runs out; 0 without one.",
			at((*pki.Credentials).Expires)),
		gauge("muster_cluster_certificate_renew_timestamp_seconds", "When this node's certificate is to be renewed; 0 without one.",
			at((*pki.Credentials).RenewAt)),
		gauge("muster_cluster_ca_expires_timestamp_seconds", "When the newest CA that this node believes runs out; 0 without one.",
			at(func(creds *pki.Credentials) time.Time {
				cas := creds.CAs.Certificates()
				return cas[len(cas)-1].NotAfter
			})),
		gauge("muster_cluster_ca_key_held", "1 on a node that has the CA's key: a voter.",
			func() float64 { return map[bool]float64{true: 1}[c.CAKey.Load() != nil] }),
	}
}
