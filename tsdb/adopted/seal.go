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

// gapReachMs is how much newer than a gap the samples may be that were lost in it: a gap is the
// time of writes. Milliseconds.
const gapReachMs = 24 * 60 * 60 * 1000

// A Seal lists all blocks of a store. Once it is on the disk, this node answers for the
// store.
type Seal struct {
	// Custody is the revision at which this node was named to keep the store's blocks.
	Custody uint64         `json:"custody"`
	Tenants []SealedTenant `json:"tenants"`
	// Fetching are the times that an unfinished rebuild has not fetched. They are gaps of all tenants.
	Fetching []tsdb.Interval `json:"fetching,omitempty"`
}

// SealedTenant is what the store had of one key.
type SealedTenant struct {
	Tenant      string        `json:"tenant"`
	Incarnation uint64        `json:"incarnation"`
	Blocks      []SealedBlock `json:"blocks"`
	// Gaps are times in which the store may have lost acknowledged samples.
	Gaps []tsdb.Interval `json:"gaps,omitempty"`
}

// SealedBlock names a block and its time in Unix milliseconds; Maxt is exclusive.
type SealedBlock struct {
	ULID ulid.ULID `json:"ulid"`
	Mint int64     `json:"mint"`
	Maxt int64     `json:"maxt"`
}

// LacksBefore is the time before which samples of some tenant are missing, Unix milliseconds;
// 0: none are.
func (s *Seal) LacksBefore() (ms int64) {
	add := func(gaps []tsdb.Interval) {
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

// without is the seal without the blocks and gaps that have expired, and without the tenants that
// then have neither.
func (s *Seal) without(expired func(tsdb.Key, SealedBlock) bool) (left *Seal, changed bool) {
	left = &Seal{Custody: s.Custody, Fetching: s.Fetching}
	for _, t := range s.Tenants {
		gaps := slices.DeleteFunc(slices.Clone(t.Gaps), func(g tsdb.Interval) bool {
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

// readSeal gives nil if there is none.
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
