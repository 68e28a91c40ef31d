package layout

import (
	"fmt"
	"slices"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/tombstones"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/tsdb/deleted"
	"github.com/muster-metrics/muster/tsdb/exported"
)

// Deletion is a clusterpb.SeriesDeletion for a client that rewrites blocks.
type Deletion struct {
	ID             uint64      `json:"id"`
	Selectors      [][]Matcher `json:"selectors"`
	StartMs        int64       `json:"start_ms"`
	EndMs          int64       `json:"end_ms"`
	Final          uint64      `json:"final"`
	NodesErasedMs  int64       `json:"nodes_erased_ms"`
	BucketErasedMs int64       `json:"bucket_erased_ms"`
	// KeepMs is set for an expiry, which is a step of series_retention.
	KeepMs int64 `json:"keep_ms,omitzero"`
}

// IsExpiry reports whether the deletion is a step of series_retention.
func (d Deletion) IsExpiry() bool { return d.KeepMs != 0 }

// LossID identifies the deletion in the records of imported blocks that it has filtered. The steps of an entry share it.
func (d Deletion) LossID() uint64 {
	if d.IsExpiry() {
		return HashJSON(d.Selectors, d.KeepMs)
	}
	return d.ID
}

// IsFinalFor reports whether the deletion is final, and overlaps a block's time.
func (d Deletion) IsFinalFor(b *catalogue.Block) bool {
	return d.Final != 0 && d.StartMs < b.MaxTime && b.MinTime <= d.EndMs
}

// CheckLosses returns an error if a missing block may return with samples of the deletion.
func (d Deletion) CheckLosses(st *state.State, losses []catalogue.Loss) error {
	for _, l := range losses {
		settled := l.IsAccepted(st.Cluster()) || l.IsWithdrawn(st.Cluster())
		if l.Damage == "" && l.ExpiredMs == 0 && !settled && (Deletions{d}).MayRemainIn(&l.Block) {
			return fmt.Errorf("the missing block %s may have samples of deletion %d: restore the block, or accept its loss", l.ID, d.ID)
		}
	}
	return nil
}

// Matcher is a label matcher that is not compiled.
type Matcher struct {
	Type  labels.MatchType `json:"type"`
	Name  string           `json:"name"`
	Value string           `json:"value"`
}

// Deletions holds the deletions of one tenant.
type Deletions []Deletion

// DeletionsOf returns a tenant's deletions, including the pending ones.
func DeletionsOf(t *clusterpb.Tenant) (all Deletions) {
	for _, d := range t.GetDeletions().GetRecords() {
		all = append(all, Deletion{
			ID: d.GetId(), Selectors: matchersOf(d.GetSelectors()), StartMs: d.GetStartMs(), EndMs: d.GetEndMs(), Final: d.GetFinal(),
			NodesErasedMs: d.GetNodesErasedMs(), BucketErasedMs: d.GetBucketErasedMs(), KeepMs: d.GetKeepMs(),
		})
	}
	return all
}

// ExpiringOf returns a deletion without an ID for each entry of a tenant's series_retention. It selects the samples that
// are older than the entry's keep at a time in Unix milliseconds.
func ExpiringOf(t *clusterpb.Tenant, now int64) (all Deletions) {
	for _, r := range state.ExpiryEntries(t.GetSpec().GetSeriesRetention()) {
		all = append(all, Deletion{Selectors: matchersOf(r.Selectors), StartMs: state.DeletionStart, EndMs: now - r.KeepMs, KeepMs: r.KeepMs})
	}
	return all
}

func matchersOf(all []*clusterpb.SeriesSelector) [][]Matcher {
	selectors := make([][]Matcher, len(all))
	for i, s := range all {
		for _, m := range s.GetMatchers() {
			selectors[i] = append(selectors[i], Matcher{labels.MatchType(m.GetType()), m.GetName(), m.GetValue()})
		}
	}
	return selectors
}

// Find returns the deletion with an ID, or the zero value.
func (all Deletions) Find(id uint64) Deletion {
	if i := slices.IndexFunc(all, func(d Deletion) bool { return d.ID == id }); i >= 0 {
		return all[i]
	}
	return Deletion{}
}

// AreExpiries reports whether all the IDs belong to expiries.
func (all Deletions) AreExpiries(ids []uint64) bool {
	return !slices.ContainsFunc(ids, func(id uint64) bool { return !all.Find(id).IsExpiry() })
}

// LastFinal returns the highest revision at which one of the deletions became final, or 0.
func (all Deletions) LastFinal() (revision uint64) {
	for _, d := range all {
		revision = max(revision, d.Final)
	}
	return revision
}

// HasSameFinal reports whether two lists have the same final deletions.
func (all Deletions) HasSameFinal(other Deletions) bool {
	isPending := func(d Deletion) bool { return d.Final == 0 }
	a := slices.DeleteFunc(slices.Clone(all), isPending)
	b := slices.DeleteFunc(slices.Clone(other), isPending)
	return slices.EqualFunc(a, b, func(x, y Deletion) bool { return x.ID == y.ID && x.Final == y.Final })
}

// MayRemainIn reports whether a block may have samples of an operator's final deletion, which must never return.
func (all Deletions) MayRemainIn(b *catalogue.Block) bool {
	return slices.ContainsFunc(all, func(d Deletion) bool { return d.IsFinalFor(b) && d.BucketErasedMs == 0 && !d.IsExpiry() })
}

// Final compiles the deletions that cannot be undone.
func (all Deletions) Final() (deleted.Set, error) {
	return slices.DeleteFunc(slices.Clone(all), func(d Deletion) bool { return d.Final == 0 }).Compile()
}

// Compile compiles all deletions.
func (all Deletions) Compile() (set deleted.Set, _ error) {
	for _, d := range all {
		for i := range d.Selectors {
			r := deleted.Record{ID: d.ID, Final: d.Final, MinTime: d.StartMs, MaxTime: d.EndMs, Expiry: d.IsExpiry()}
			for _, m := range d.Selectors[i] {
				one, err := labels.NewMatcher(m.Type, m.Name, m.Value)
				if err != nil { // the error would quote the selector
					return nil, fmt.Errorf("deletion %d has a pattern that this release cannot compile: use the release of the nodes", d.ID)
				}
				r.Matchers = append(r.Matchers, one)
			}
			set = append(set, r)
		}
	}
	return set, nil
}

// DeletionFilter applies final deletions to series whose labels are renamed for the bucket.
type DeletionFilter struct {
	Records deleted.Set
	Names   exported.Names
	Form    exported.Form
	extra   labels.Labels // the block's other external labels, which queries show as labels of each series
}

// Written returns the label sets with which the tenant may have written a series. There are several only if
// a block without exact names has an exported_ form of the tenant or replica label.
func (f DeletionFilter) Written(ls labels.Labels) []labels.Labels {
	f.extra.Range(func(l labels.Label) { ls = labels.NewBuilder(ls).Set(l.Name, l.Value).Labels() })
	return f.Names.Candidates(ls, f.Form)
}

// Times returns the times of a series that are deleted whichever way it was written. Queries hide more,
// but a guess must not destroy samples.
func (f DeletionFilter) Times(ls labels.Labels) tombstones.Intervals {
	if len(f.Records) == 0 {
		return nil
	}
	forms := f.Written(ls)
	times := f.Records.Times(forms[0])
	for _, form := range forms[1:] {
		var both tombstones.Intervals
		for _, a := range f.Records.Times(form) {
			for _, b := range times {
				if b.Mint, b.Maxt = max(a.Mint, b.Mint), min(a.Maxt, b.Maxt); b.Mint <= b.Maxt {
					both = both.Add(b)
				}
			}
		}
		times = both
	}
	return times
}

// Includes reports whether f applies all deletions of another filter.
func (f DeletionFilter) Includes(other DeletionFilter) bool {
	return !slices.ContainsFunc(other.Records, func(a deleted.Record) bool {
		return !slices.ContainsFunc(f.Records, func(b deleted.Record) bool { return a.ID == b.ID })
	})
}

// AwaitOnlyExpiries reports whether some final deletions are not erased in the bucket, and all of them are expiries.
// It is also true if the tenant has no other final deletions.
func (all Deletions) AwaitOnlyExpiries() bool {
	var hasOthers, hasOpenExpiry bool
	for _, d := range all {
		switch {
		case d.Final == 0:
		case d.IsExpiry():
			hasOpenExpiry = hasOpenExpiry || d.BucketErasedMs == 0
		case d.BucketErasedMs == 0:
			return false
		default:
			hasOthers = true
		}
	}
	return hasOpenExpiry || !hasOthers
}

// FinalExpiries returns the final expiries that overlap a block's time.
func (all Deletions) FinalExpiries(b *catalogue.Block) Deletions {
	return slices.DeleteFunc(slices.Clone(all), func(d Deletion) bool { return !d.IsExpiry() || !d.IsFinalFor(b) })
}
