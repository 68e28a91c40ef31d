package ship_test

import (
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/muster-metrics/muster/ship"
	"github.com/muster-metrics/muster/ship/copies"
	"github.com/muster-metrics/muster/tsdb"
)

// retention judges a ledger as a node's retention does.
type retention struct {
	ledger *ship.Ledger
	now    func() time.Time
}

func (r retention) Now() time.Time          { return r.now() }
func (r retention) DeletionTime() time.Time { return r.now() }

func (r retention) mayDelete(tenant string, incarnation uint64, block ulid.ULID) bool {
	return copies.New(r.ledger, nil, nil, nil, r).MayDelete(tsdb.Key{Tenant: tenant, Incarnation: incarnation}, block)
}
