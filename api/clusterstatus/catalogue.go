package clusterstatus

import (
	"fmt"
	"slices"
	"strings"

	"github.com/muster-metrics/muster/api/history"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ship/catalogue"
)

// BucketStatus summarizes the catalogue of the bucket. Marked and superseded blocks do not count.
type BucketStatus struct {
	CatalogueAgeSeconds int64 `json:"catalogue_age_seconds"`
	Blocks              int64 `json:"blocks"`
	Bytes               int64 `json:"bytes"`
	// TenantBytes holds the largest tenants. The usage report has all of them.
	TenantBytes map[string]int64 `json:"tenant_bytes,omitempty"`
	// UnservedBlocks is the number of blocks that queries need and no Store Gateway serves, or that a node
	// has found damaged. It is omitted if neither is known.
	UnservedBlocks *int64 `json:"unserved_blocks,omitempty"`
	// CacheBytes and CacheLimitBytes are sums over the nodes that read the bucket themselves.
	CacheBytes      int64 `json:"cache_bytes,omitempty"`
	CacheLimitBytes int64 `json:"cache_limit_bytes,omitempty"`
	// Unread is true if no node reads the bucket in either way.
	Unread bool `json:"unread,omitempty"`
	// Compaction is omitted unless a node compacts the bucket.
	Compaction *CompactionStatus `json:"compaction,omitempty"`
}

// listerOf returns the report of the live member that has last summarized the bucket, or nil.
func listerOf(healths []*clusterpb.Health) (lister *clusterpb.Report) {
	for _, h := range healths {
		if c := h.GetReport().GetCatalogue(); alive(h) && c.GetSummary() != nil && c.GetListedMs() > lister.GetCatalogue().GetListedMs() {
			lister = h.GetReport()
		}
	}
	return lister
}

func bucketStatusOf(healths []*clusterpb.Health, now int64) *BucketStatus {
	r := listerOf(healths)
	if r == nil {
		return nil
	}
	s := r.GetCatalogue().GetSummary()
	out := &BucketStatus{CatalogueAgeSeconds: max(now-r.GetCatalogue().GetListedMs(), 0) / 1000, Blocks: s.GetBlocks(), Bytes: s.GetBytes(), TenantBytes: s.GetTenantBytes()}
	unserved := s.GetUnserved().GetCount() + s.GetUnloaded().GetCount()
	for _, h := range healths {
		if direct := h.GetReport().GetCatalogue().GetDirectReads(); direct != nil && alive(h) {
			out.CacheBytes += direct.GetCacheBytes()
			out.CacheLimitBytes += direct.GetCacheLimitBytes()
			unserved = max(unserved, direct.GetUnreadable().GetCount())
		}
	}
	if s.GetAudited() || out.CacheLimitBytes > 0 {
		out.UnservedBlocks = &unserved
	}
	out.Compaction = compactionStatusOf(healths, now)
	out.Unread = !slices.ContainsFunc(healths, readsBucket)
	return out
}

// readsBucket reports whether a member's queries read the bucket, directly or through Store Gateways.
func readsBucket(h *clusterpb.Health) bool {
	return len(h.GetReport().GetStoreGateways()) > 0 || h.GetReport().GetCatalogue().GetDirectReads() != nil
}

// addUnreadableBlocks adds an alarm for each node whose queries have found damaged blocks.
func (o *Status) addUnreadableBlocks(healths []*clusterpb.Health) {
	for _, h := range healths {
		if blocks := h.GetReport().GetCatalogue().GetDirectReads().GetUnreadable(); blocks != nil && alive(h) {
			node := h.GetReport().GetNode()
			o.nodeProblem(alarmBucketBlocks, node, onNode(node, "journalctl -u muster --grep 'damaged block'"), "in the last hour, queries on %s could not read %d of the bucket's blocks: %s; %s",
				node, blocks.GetCount(), blocks.GetExample(), history.DamageAdvice)
		}
	}
}

// catalogueFaults returns the reasons why reads of the bucket are not complete, other than failing gateways.
func catalogueFaults(healths []*clusterpb.Health, now int64) (faults []gatewayFault) {
	lister, cause := listerOf(healths), ""
	add := func(f gatewayFault, blocks *clusterpb.SomeBlocks, format string) {
		which := "block " + blocks.GetExample()
		if blocks != nil {
			if blocks.GetCount() > 1 {
				which += fmt.Sprintf(" and %d more", blocks.GetCount()-1)
			}
			f.node, f.text = lister.GetNode(), fmt.Sprintf(format, which)
			faults = append(faults, f)
		}
	}
	s := lister.GetCatalogue().GetSummary()
	add(gatewayFault{lasting: true}, s.GetUnserved(), "no Store Gateway serves %s, so queries of those times get 503: "+history.UnservedAdvice)
	add(gatewayFault{minor: true}, s.GetUnloaded(), "no Store Gateway serves the new %s yet, so queries of those times get a warning")
	add(gatewayFault{}, s.GetDamaged(), "meta.json is corrupt in the bucket's %s: restore the file; without a backup, keep the unreadable block outside the bucket")
	for _, h := range healths {
		if text := h.GetReport().GetCatalogue().GetError(); text != "" && alive(h) {
			cause = "; " + h.GetReport().GetNode() + " cannot write it: " + text
		}
	}
	var stale []string
	for _, h := range healths {
		r := h.GetReport()
		switch listed := r.GetCatalogue().GetListedMs(); {
		case !alive(h) || !readsBucket(h):
		case !r.GetHasBucket():
			stale, cause = append(stale, r.GetNode()), "; a catalogue needs --objstore.config"
		case listed == 0 && cause != "", listed != 0 && now-listed > catalogue.MaxAge.Milliseconds():
			stale = append(stale, r.GetNode())
		}
	}
	if len(stale) > 0 {
		faults = append(faults, gatewayFault{node: stale[0], minor: true, text: "the catalogue of the bucket is missing or out of date on " + strings.Join(stale, ", ") + ", so queries of the bucket get a warning" + cause})
	}
	return faults
}
