package certs

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"slices"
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

// renewRetry is the delay after a failed renewal. The certificate is still valid for days at that
// point.
const renewRetry = 5 * time.Minute

var errOldCA = errors.New("no member with the new CA's key has responded yet")

// Keeper keeps this node's certificate valid, its trusted CAs up to date and, on voters, the CA's
// key. If it has that key, it signs certificates for other nodes and clients.
//
// Its files are in pki/.
type Keeper struct {
	Name     string
	Timing   timing.Timing
	Log      *slog.Logger
	Door     *door.Door
	Raft     *consensus.Host
	Members  *roster.Members
	Contacts *roster.Contacts           // the members' latest heartbeats; complete only on the leader
	Healths  func() []*clusterpb.Health // health of all members; available on any node
	Clock    *roster.Clock
	Finder   roster.LeaderFinder
	Report   timing.Notifier // notified when the next heartbeat has new information
	Recheck  timing.Notifier // notified when this node's certificate or trusted CAs may need an update

	Dir *pki.Dir
	// mu serialises changes of the certificate, the trusted CAs and the CA's key.
	mu timing.Mutex
	// CAKey is the fingerprint of the CA whose key this node has, or nil.
	CAKey atomic.Pointer[pki.Fingerprint]
	// retryAt is the earliest time to retry a failed renewal. It is ignored if there is a newer CA.
	retryAt time.Time

	renewals, failures atomic.Int64
}

// Open opens pki/ and creates this node's key if there is none.
func (c *Keeper) Open(dataDir string) error {
	var err error
	if c.Dir, err = pki.OpenDir(filepath.Join(dataDir, "pki")); err != nil {
		return err
	}
	if _, err := c.Dir.Key(); err != nil {
		return fmt.Errorf("load this node's key: %w", err)
	}
	return nil
}

// Run renews this node's certificate well before it expires, and keeps the trusted CAs and the CA's
// key in line with the control state, until ctx is done.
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

// renewIfDue renews the certificate if its renewal time has come, it lacks pki.SharedHost, or there is a newer CA.
func (c *Keeper) renewIfDue(ctx context.Context) {
	creds := c.Door.Credentials()
	lacksName := c.Raft.State().Supports(state.SafeDefaults) && !slices.Contains(creds.Certificate.Leaf.DNSNames, pki.SharedHost)
	due := !c.Clock.Earliest().Before(creds.RenewAt()) || !c.isValid(creds) || lacksName
	newCA := creds.CA() != creds.CAs.Fingerprint()
	if !newCA && (!due || time.Now().Before(c.retryAt)) {
		return
	}
	asking, cancel := context.WithTimeout(ctx, c.Timing.Ask)
	defer cancel()
	err := c.Renew(asking, !due)
	switch {
	case err == nil, ctx.Err() != nil:
	case errors.Is(err, errOldCA):
		c.Log.Debug("certificate from the new CA is not available yet", "err", err)
	default:
		c.failures.Add(1)
		c.retryAt = time.Now().Add(min(renewRetry, c.Timing.Certificate/20))
		c.Log.Warn("certificate renewal failed, will retry", "expires", creds.Expires(), "err", err)
	}
}

// isValid reports whether a certificate is valid at the cluster time. A certificate that was signed
// while all clocks were ahead is not valid yet, and is replaced like an expired certificate.
func (c *Keeper) isValid(creds *pki.Credentials) bool {
	now := c.Clock.Now()
	return !now.Before(creds.Certificate.Leaf.NotBefore) && !now.After(creds.Expires())
}

// Renew obtains a new certificate and uses it for future handshakes. If onlyNewest is set, it
// accepts only a certificate from the newest CA.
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

// request returns a certificate request for this node's key.
func (c *Keeper) request() ([]byte, error) {
	key, err := c.Dir.Key()
	if err != nil {
		return nil, fmt.Errorf("load this node's key: %w", err)
	}
	return pki.NewRequest(key, c.Name)
}

// TrustCommittedCAs makes this node trust the CAs in the control state. The CA that signed this
// node's certificate stays trusted until the certificate is replaced. A state from before this node
// rejoined is ignored, because its CAs may belong to a cluster that this node has left.
func (c *Keeper) TrustCommittedCAs() {
	c.mu.Lock()
	defer c.mu.Unlock()
	behind := c.Raft.FSM.Behind() // check whether the state is outdated before reading it, because it may catch up between the two reads
	creds, st := c.Door.Credentials(), c.Raft.State()
	if creds == nil || st.Cluster() == nil || behind {
		return
	}
	// Compare the PEM bytes first: the CAs rarely change, and parsing them verifies signatures.
	if !bytes.Equal(st.Cluster().GetCaCertificates(), creds.CAs.PEM()) {
		if creds = c.trust(st, creds); creds == nil {
			return
		}
	}
	c.settleCAKey(st, creds.CAs.Fingerprint())
}

// trust installs and returns credentials that trust the CAs in the state. It returns nil if the CAs
// cannot be read or saved.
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

// FillReport adds this node's certificate status to a heartbeat report.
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

// Collectors returns the certificate and CA metrics. Timestamps are 0 if the node has no
// certificate.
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
		counter("muster_cluster_certificate_renewals_total", "Successful renewals of this node's certificate.", &c.renewals),
		counter("muster_cluster_certificate_renewals_failed_total", "Failed renewals of this node's certificate. They are retried.", &c.failures),
		gauge("muster_cluster_certificate_expires_timestamp_seconds", "Time at which this node's certificate expires. 0 without a certificate.",
			at((*pki.Credentials).Expires)),
		gauge("muster_cluster_certificate_renew_timestamp_seconds", "Time at which this node's certificate is due for renewal. 0 without a certificate.",
			at((*pki.Credentials).RenewAt)),
		gauge("muster_cluster_ca_expires_timestamp_seconds", "Time at which the newest CA that this node trusts expires. 0 without a certificate.",
			at(func(creds *pki.Credentials) time.Time {
				cas := creds.CAs.Certificates()
				return cas[len(cas)-1].NotAfter
			})),
		gauge("muster_cluster_ca_key_held", "1 if this node has the CA's private key, as voters do.",
			func() float64 { return map[bool]float64{true: 1}[c.CAKey.Load() != nil] }),
	}
}
