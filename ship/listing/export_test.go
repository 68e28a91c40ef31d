package listing

import (
	"context"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/muster-metrics/muster/ship/catalogue"
)

// OutdateVerification makes the result of a replacement's verification older than its lifetime.
func (s *Sweeper) OutdateVerification(id ulid.ULID) {
	s.verified[id] = verification{time.Now().Add(-2 * verificationLifetime), s.verified[id].err}
}

// DamageOf returns the damage that an audit finds in a listed block.
func DamageOf(ctx context.Context, n *Inventory, b *catalogue.Block) (string, error) {
	a := tenantAudit{inventory: n}
	return a.damageOf(ctx, b)
}
