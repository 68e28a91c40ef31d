package prom

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/muster-metrics/muster/cluster/coverage"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/tsdb"
)

// stampRangeParam has an inclusive range of Unix milliseconds, as FIRST,LAST.
const stampRangeParam = "stamp_range"

// A rangeStamp is a digest of everything that determines a tenant's samples in a time range. While complete responses
// have the same digest, the range has gained no sample and no value has changed. All nodes compute the same digest,
// which covers:
//
//   - the stamps of the members and of the bucket, except for the opening of a TSDB, because replayed samples have
//     their own stamp and lost samples need no export;
//   - the selectors and times of the deletions in the range;
//   - the cluster's ID and version, the version of its settings, and the tenant's incarnation;
//   - the request's filter, so that an export with a wider token reads the range again.
//
// A remote read with stampRangeParam fetches the stamps before the samples, and returns the digest in the header
// Muster-Stamp. An export stores a digest only if all its reads have returned it, so a deletion that is made and undone
// during a run leaves no digest for the samples that it hid. Merged or expired blocks, a failed node or a changed
// setting change the digest although the samples are the same.
type rangeStamp struct {
	query  *query
	tenant *clusterpb.Tenant // nil if the tenant does not exist
	period ring.Period
	stamps []tsdb.Stamp // without openings
	stampReads
}

// stampResponse is the data of a response from export/stamp. The stamp itself is in the header Muster-Stamp.
type stampResponse struct {
	// LastMs bounds the timestamps in the range. It is omitted if the range has no samples.
	LastMs *int64 `json:"last_ms,omitempty"`
	// TenantLabel is the name of the label that the parameter tenant_label adds or omits.
	TenantLabel string `json:"tenant_label"`
}

// exportStamp responds with the stamp of a range, and reads no samples.
func (a *API) exportStamp(ctx context.Context, q *query, r *http.Request) (*response, error) {
	stamp, err := q.fetchRangeStamp(ctx, r)
	if err != nil {
		return nil, err
	}
	data := stampResponse{TenantLabel: q.state.Settings().GetTenantLabel()}
	for _, s := range stamp.stamps {
		if last := min(s.Maxt, stamp.period.End); data.LastMs == nil || last > *data.LastMs {
			data.LastMs = &last
		}
	}
	q.countAsReads(stamp.reads)
	out := &response{data: data}
	stamp.attach(out)
	return out, nil
}

func parseStampRange(r *http.Request) (ring.Period, error) {
	first, last, _ := strings.Cut(r.URL.Query().Get(stampRangeParam), ",")
	mint, firstErr := strconv.ParseInt(first, 10, 64)
	maxt, lastErr := strconv.ParseInt(last, 10, 64)
	if firstErr != nil || lastErr != nil || maxt < mint {
		return ring.Period{}, badParam(stampRangeParam, errors.New("give the first and the last Unix millisecond, such as 0,7199999"))
	}
	return coverage.PeriodOf(mint, maxt), nil
}

// fetchRangeStamp fetches the stamps of the request's range. It must run before any samples are read.
func (q *query) fetchRangeStamp(ctx context.Context, r *http.Request) (*rangeStamp, error) {
	period, err := parseStampRange(r)
	if err != nil {
		return nil, err
	}
	if !q.scope.selectsOneTenant() {
		return nil, badParam(stampRangeParam, errOneTenant)
	}
	s := &rangeStamp{query: q, period: period}
	tenants := q.tenants(nil)
	if len(tenants) == 0 {
		return s, nil
	}
	s.tenant = tenants[0]
	q.stamped = append(q.stamped, period)
	stamps, _ := q.fetchStamps(ctx, s.tenant, period.Begin, period.End)
	s.stamps = slices.DeleteFunc(stamps, tsdb.Stamp.IsOpening)
	s.stampReads = stampReads{reads: q.reads, silent: len(q.failedMembers)}
	q.reads = nil
	return s, q.Failure()
}

// attach gives a response the stamp, if all reads have used the sources and the deletions that it describes.
func (s *rangeStamp) attach(out *response) {
	if s.tenant == nil || !s.query.matchesStamps(s.stampReads, s.query.reads) {
		return
	}
	out.checked = func(v completeness) {
		latest := v.state.Tenant(s.tenant.GetId()).GetDeletions() // the members have applied no later ones
		if latest.GetRevision() == s.tenant.GetDeletions().GetRevision() {
			out.stamp = s.digest()
		}
	}
}

func (s *rangeStamp) digest() string {
	st := s.query.state
	facts := []string{fmt.Sprintln("tenant", s.tenant.GetIncarnation(), s.period.Begin, s.period.End)}
	facts = append(facts, fmt.Sprintln("cluster", st.Cluster().GetId(), st.Version(), st.Settings().GetVersion()))
	if filter := s.query.scope.filterKey(); filter != "" {
		facts = append(facts, fmt.Sprintln("filter", filter))
	}
	bucket := s.reads[0].bucket
	for _, one := range s.stamps {
		// The border advances all the time, but the members have the rest of a block that is read only up to it.
		endsAtBorder := bucket != nil && one.Maxt == bucket.border-1
		facts = append(facts, fmt.Sprintln("samples", one.ID, endsAtBorder))
	}
	for _, d := range s.tenant.GetDeletions().GetRecords() {
		hidden, overlaps := coverage.Intersect(s.period, ring.Period{Begin: d.GetStartMs(), End: d.GetEndMs()})
		if !overlaps {
			continue
		}
		for _, selector := range d.GetSelectors() { // the next step of a list has another ID, but hides the same older samples
			facts = append(facts, fmt.Sprintln("deletion", hidden.Begin, hidden.End, selectorFact(selector)))
		}
	}
	slices.Sort(facts)
	sum := sha256.Sum256([]byte(strings.Join(slices.Compact(facts), "")))
	return hex.EncodeToString(sum[:16])
}

func selectorFact(s *clusterpb.SeriesSelector) (text string) {
	for _, m := range s.GetMatchers() {
		text += fmt.Sprintf("%q %d %q,", m.GetName(), m.GetType(), m.GetValue())
	}
	return text
}
