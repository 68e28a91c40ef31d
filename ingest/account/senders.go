package account

import (
	"cmp"
	"context"
	"hash/maphash"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
)

const (
	// senderShards and shardSenders limit the number of tracked senders, and the number of senders
	// that contend for one lock.
	senderShards = 64
	shardSenders = 256
	// senderAge is how long a sender is listed after its last request.
	senderAge = time.Hour
	// maxClientName limits the stored length of a sender's User-Agent.
	maxClientName = 100
)

// Sender describes a client that writes to a tenant.
type Sender struct {
	Tenant   string
	From     string // the sender's address
	Client   string // User-Agent, such as Prometheus/3.16.0
	Protocol string

	SamplesPerSecond float64 // rate of stored samples over the last minute
	Refused          int64   // samples refused permanently in the last hour
	Last             time.Time
}

// Source identifies the sender of a request by tenant, address and User-Agent.
type Source struct {
	Tenant, From, Client string
	// Split is true if a label assigns the series to tenants, so that they may belong to others.
	Split bool
}

// senderTable tracks the senders that write to this node. It is updated once per request, not per
// sample, and evicts the least active senders when it is full.
type senderTable struct {
	seed   maphash.Seed
	shards [senderShards]senderShard
}

type senderShard struct {
	mu      sync.Mutex
	senders map[Source]*senderStats
}

type senderStats struct {
	activity    // the sender's per-minute sample counts, guarded by the shard's mutex
	protocol    string
	first, last time.Time
}

func newSenderTable() *senderTable { return &senderTable{seed: maphash.MakeSeed()} }

// add counts a request in its sender's statistics.
func (t *senderTable) add(who Source, protocol string, stored, refused int) {
	who.Client = who.Client[:min(len(who.Client), maxClientName)]
	now := time.Now()
	s := &t.shards[maphash.Comparable(t.seed, who)%senderShards]
	s.mu.Lock()
	defer s.mu.Unlock()
	one := s.senders[who]
	if one == nil {
		one = s.open(who, now)
	}
	one.protocol, one.last = protocol, now
	one.roll(minuteOf(now))
	one.acknowledge(stored)
	one.refuse("", refused)
}

// open adds a new sender, evicting others if the shard is full. It copies the strings, which may be
// substrings of larger ones.
func (s *senderShard) open(who Source, now time.Time) *senderStats {
	if s.senders == nil {
		s.senders = map[Source]*senderStats{}
	}
	if len(s.senders) >= shardSenders {
		s.forgetQuietest(now)
	}
	one := &senderStats{first: now}
	s.senders[Source{Tenant: strings.Clone(who.Tenant), From: strings.Clone(who.From), Client: strings.Clone(who.Client)}] = one
	return one
}

// forgetQuietest evicts the less active half of the senders, so that evictions are rare.
func (s *senderShard) forgetQuietest(now time.Time) {
	all := make([]Source, 0, len(s.senders))
	for who, one := range s.senders {
		one.roll(minuteOf(now))
		all = append(all, who)
	}
	slices.SortFunc(all, func(a, b Source) int {
		x, y := s.senders[a], s.senders[b]
		return cmp.Or(cmp.Compare(x.acknowledged.sum(), y.acknowledged.sum()), x.last.Compare(y.last))
	})
	for _, who := range all[:len(all)/2] {
		delete(s.senders, who)
	}
}

// Senders returns up to limit senders that have written to this node in the last hour, highest rate
// first, and the total number of senders. If tenant is "", it includes all tenants.
func (a *Account) Senders(tenant string, limit int) (top []Sender, total int) {
	t, now := a.senders, time.Now()
	for k := range t.shards {
		s := &t.shards[k]
		s.mu.Lock()
		for who, one := range s.senders {
			if tenant != "" && who.Tenant != tenant || now.Sub(one.last) > senderAge {
				continue
			}
			one.roll(minuteOf(now))
			top = append(top, Sender{
				Tenant: who.Tenant, From: who.From, Client: strings.ToValidUTF8(who.Client, ""), Protocol: one.protocol,
				SamplesPerSecond: one.acknowledged.perSecond(now, one.first), Refused: int64(one.refusedSamples()), Last: one.last,
			})
		}
		s.mu.Unlock()
	}
	slices.SortFunc(top, func(a, b Sender) int {
		return cmp.Or(cmp.Compare(b.SamplesPerSecond, a.SamplesPerSecond), b.Last.Compare(a.Last))
	})
	return top[:min(len(top), limit)], len(top)
}

// SourceOf returns the sender of an HTTP request. It uses the address of the connection, because a
// sender could forge an address in a header.
func SourceOf(r *http.Request, tenant string) Source {
	return Source{Tenant: tenant, From: hostOf(r.RemoteAddr), Client: r.UserAgent()}
}

// RouterOf returns the Source of a gRPC request from a Thanos router.
func RouterOf(ctx context.Context, tenant string) Source {
	who := Source{Tenant: tenant}
	if p, ok := peer.FromContext(ctx); ok {
		who.From = hostOf(p.Addr.String())
	}
	if client := metadata.ValueFromIncomingContext(ctx, "user-agent"); len(client) > 0 {
		who.Client = client[0]
	}
	return who
}

func hostOf(address string) string {
	host, _, err := net.SplitHostPort(address)
	if err != nil {
		return address
	}
	return host
}
