package adopted

import (
	"errors"
	"io/fs"
	"path/filepath"
	"slices"

	"github.com/oklog/ulid/v2"

	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/durable"
)

const sealName = "seal.json"

// gapReachMs is how far, in milliseconds, the timestamps of lost samples may lie after the end of
// the time range recorded for the loss. That range covers the time of the writes, not the sample
// timestamps.
const gapReachMs = 24 * 60 * 60 * 1000

// A Seal lists all blocks of a store taken over from a departed node. Once the seal is on disk,
// this node serves queries for the store.
type Seal struct {
	// Custody is the control state revision at which this node became responsible for the departed
	// node's blocks.
	Custody uint64         `json:"custody"`
	Tenants []SealedTenant `json:"tenants"`
	// Fetching holds the time ranges that an unfinished rebuild of the store has not fetched from
	// other replicas. All tenants are missing samples in these ranges.
	Fetching []tsdb.Gap `json:"fetching,omitempty"`
}

// SealedTenant lists the store's blocks and its time ranges with missing samples for one
// incarnation of a tenant.
type SealedTenant struct {
	Tenant      string        `json:"tenant"`
	Incarnation uint64        `json:"incarnation"`
	Blocks      []SealedBlock `json:"blocks"`
	// Gaps are the time ranges in which the store may have lost acknowledged samples.
	Gaps []tsdb.Gap `json:"gaps,omitempty"`
}

// SealedBlock identifies a block and its time range in Unix milliseconds. Maxt is exclusive.
type SealedBlock struct {
	ULID ulid.ULID `json:"ulid"`
	Mint int64     `json:"mint"`
	Maxt int64     `json:"maxt"`
}

// LacksBefore returns the time, in Unix milliseconds, before which at least one tenant's samples
// are missing. It returns 0 if no tenant is missing its oldest samples.
func (s *Seal) LacksBefore() (ms int64) {
	add := func(gaps []tsdb.Gap) {
		for _, g := range gaps {
			if g.Mint <= 0 {
				ms = max(ms, g.Maxt)
			}
		}
	}
	add(s.Fetching)
	for _, t := range s.Tenants {
		add(t.Gaps)
	}
	return ms
}

func (t SealedTenant) key() tsdb.Key { return tsdb.Key{Tenant: t.Tenant, Incarnation: t.Incarnation} }

func (s *Seal) of(key tsdb.Key) SealedTenant {
	for _, t := range s.Tenants {
		if t.key() == key {
			return t
		}
	}
	return SealedTenant{}
}

func (s *Seal) names(key tsdb.Key, id ulid.ULID) bool {
	return slices.ContainsFunc(s.of(key).Blocks, func(b SealedBlock) bool { return b.ULID == id })
}

// without returns a copy of the seal without the expired blocks and the expired gaps.
// It omits tenants that are left with no blocks and no gaps.
func (s *Seal) without(expired func(tsdb.Key, SealedBlock) bool) (left *Seal, changed bool) {
	left = &Seal{Custody: s.Custody, Fetching: s.Fetching}
	for _, t := range s.Tenants {
		gaps := slices.DeleteFunc(slices.Clone(t.Gaps), func(g tsdb.Gap) bool {
			return expired(t.key(), SealedBlock{Mint: g.Mint, Maxt: g.Maxt + gapReachMs})
		})
		changed = changed || len(gaps) < len(t.Gaps)
		t.Gaps = gaps
		all := t.Blocks
		t.Blocks = nil
		for _, b := range all {
			if expired(t.key(), b) {
				changed = true
				continue
			}
			t.Blocks = append(t.Blocks, b)
		}
		if len(t.Blocks) > 0 || len(t.Gaps) > 0 {
			left.Tenants = append(left.Tenants, t)
		}
	}
	return left, changed
}

// readSeal reads the block list (seal.json) in dir, and returns nil if the file does not exist.
func readSeal(dir string) (*Seal, error) {
	s := &Seal{}
	err := durable.ReadJSON(filepath.Join(dir, sealName), s)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	return s, nil
}

func writeSeal(dir string, s *Seal) error { return durable.WriteJSON(filepath.Join(dir, sealName), s) }
