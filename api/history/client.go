package history

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cluster/timing"
	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/reader"
	"github.com/muster-metrics/muster/ship/recheck"
)

// DefaultTimeout is half of the default query timeout, so that a query can still return a partial
// result.
const DefaultTimeout = time.Minute

// Config configures a Client.
type Config struct {
	// Shards holds the HOST:PORT addresses of the Store Gateways; see ParseAddresses. If it is empty, the
	// client reads the bucket directly, and needs Cache and Catalogue.
	Shards [][]string
	// TLS configures the connections. If it is nil, they are not encrypted.
	TLS *tls.Config
	// Timeout is how long a read waits for a gateway's next message. Default DefaultTimeout.
	Timeout time.Duration
	// AllClusters also reads the blocks that other muster clusters have built in the same bucket.
	AllClusters bool
	// Catalogue is nil if this node has no bucket.
	Catalogue *catalogue.Cache
	// Holdings may be nil.
	Holdings Holdings
	// Cache holds the pages of direct reads.
	Cache *reader.Cache
	// Rechecks repeats the direct reads that fail. It may be nil.
	Rechecks *recheck.Checker
	// Busy reports whether queries are queued on this node. Reads then give up early on a gateway
	// that responds to no read, and so free their places. It may be nil.
	Busy   func() bool
	Timing timing.Timing
	Log    *slog.Logger
	Reg    prometheus.Registerer
}

// Client reads the bucket, directly or through Store Gateways. It is safe for concurrent use.
type Client struct {
	shards      [][]*endpoint
	allClusters bool
	catalogue   *catalogue.Cache
	holdings    Holdings
	direct      *direct // nil if there are gateways
}

// New returns a client, which connects on first use. The caller must close it.
func New(cfg Config) (*Client, error) {
	cfg.Timeout = cmp.Or(cfg.Timeout, DefaultTimeout)
	cfg.Log = cmp.Or(cfg.Log, slog.New(slog.DiscardHandler))
	c := &Client{shards: make([][]*endpoint, len(cfg.Shards)), allClusters: cfg.AllClusters, catalogue: cfg.Catalogue, holdings: cfg.Holdings}
	if len(cfg.Shards) == 0 {
		c.direct = newDirect(cfg)
		return c, nil
	}
	m := newMetrics(cfg.Reg)
	for i, addresses := range cfg.Shards {
		for _, address := range addresses {
			e, err := newEndpoint(address, cfg, m)
			if err != nil {
				return nil, errors.Join(fmt.Errorf("set up the Store Gateway %s: %w", address, err), c.Close())
			}
			c.shards[i] = append(c.shards[i], e)
		}
	}
	return c, nil
}

// HasGateways reports whether the client reads through Store Gateways. The client may be nil.
func (c *Client) HasGateways() bool { return c != nil && c.direct == nil }

// IsEnabled reports whether queries read the bucket. The client may be nil.
func (c *Client) IsEnabled(st *state.State) bool {
	return c.HasGateways() || c != nil && state.HistoryOf(st.Settings()) != state.HistoryOff
}

// Run polls the gateways until ctx is canceled.
func (c *Client) Run(ctx context.Context) error {
	var polls sync.WaitGroup
	for _, e := range slices.Concat(c.shards...) {
		polls.Go(func() { e.poll(ctx) })
	}
	polls.Wait()
	return nil
}

// Close closes the connections.
func (c *Client) Close() (err error) {
	for _, e := range slices.Concat(c.shards...) {
		err = errors.Join(err, e.conn.Close())
	}
	return err
}

// Status is the result of the latest poll of a gateway.
type Status struct {
	Address string
	// Err is nil if the gateway responded. Since is the time of the first failed poll in a row.
	Err   error
	Since time.Time
	// Replaced is true if another gateway of the same shard responded.
	Replaced bool
}

// Statuses returns the status of each gateway.
func (c *Client) Statuses() (all []Status) {
	for _, shard := range c.shards {
		first, working := len(all), false
		for _, e := range shard {
			s := e.status()
			all, working = append(all, s), working || s.Err == nil
		}
		for i := first; i < len(all); i++ {
			all[i].Replaced = working && all[i].Err != nil
		}
	}
	return all
}

// abortError wraps an error of the caller, such as an exceeded memory limit. Another gateway would
// not help, so the read ends.
type abortError struct{ error }

func (e abortError) Unwrap() error { return e.error }

// abortOn wraps an error in an abortError, unless it is nil.
func abortOn(err error) error {
	if err == nil {
		return nil
	}
	return abortError{err}
}

// read is one request to a gateway. It calls received with the size in bytes of each message.
type read func(ctx context.Context, received func(bytes int)) error

// byPreference returns the gateways of a shard, in random order, with the suspect gateways last.
func byPreference(shard []*endpoint) []*endpoint {
	var working, suspect []*endpoint
	for _, i := range rand.Perm(len(shard)) {
		if e := shard[i]; e.suspect() {
			suspect = append(suspect, e)
		} else {
			working = append(working, e)
		}
	}
	return append(working, suspect...)
}
