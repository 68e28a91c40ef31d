package cli

import (
	"fmt"
	"strings"

	"github.com/dustin/go-humanize"
	"github.com/urfave/cli/v2"

	"github.com/muster-metrics/muster/api/admin"
	"github.com/muster-metrics/muster/cmd/muster/cli/display"
)

func retentionNowFlag() cli.Flag {
	return &cli.BoolFlag{Name: "now", Usage: "apply a shorter retention immediately, instead of after deletion_delay; series_retention always waits"}
}

// shorterRetention prints to stderr what a reduced retention deletes and how to undo the change. An
// empty tenant stands for the default retention. It prints nothing if r is nil.
func (s stdio) shorterRetention(tenant string, r *admin.ShorterRetention, dryRun bool) {
	if r == nil {
		return
	}
	whose, command := "tenant "+tenant, "muster tenant set "+tenant+" --retention "
	if tenant == "" {
		whose, command = "tenants without their own retention", "muster settings set tenant_defaults.retention="
	}
	verb, from := "drops", fmt.Sprint(r.From)
	if dryRun {
		verb = "would drop"
	}
	if strings.HasPrefix(from, "0") {
		from = "unlimited"
	}
	s.notef("The retention of %s %s from %s to %s. This deletes all samples before %s from the nodes:\n", whose, verb, from, r.To, r.Before)
	amount := fmt.Sprintf("%s in %d blocks, of which %d are not in a bucket", humanize.IBytes(uint64(r.Bytes)), r.Blocks, r.NotInBucket)
	if len(r.Unmeasured) > 0 {
		amount += "; not counting " + strings.Join(r.Unmeasured, ", ")
	}
	s.notef("  %s\n", amount)
	if r.Until == "" {
		s.notef("  The deletion starts immediately and cannot be undone.\n")
		return
	}
	s.notef("  The deletion is delayed until %s, unless a disk is full.\n  `%s%s` undoes the change; `%s%s --now` deletes immediately.\n", r.Until, command, r.From, command, r.To)
}

// bucketRetention is like shorterRetention, for the blocks in the bucket.
func (s stdio) bucketRetention(tenant string, o admin.BucketOutcome, dryRun bool) {
	if o.BucketRetentionNote != "" {
		s.notef("%s.\n", o.BucketRetentionNote)
	}
	r := o.ShorterBucketRetention
	if r == nil {
		return
	}
	whose, command := "tenant "+tenant, "muster tenant set "+tenant+" --"+strings.ReplaceAll(r.Field, "_", "-")+" "
	if tenant == "" {
		whose, command = fmt.Sprintf("%d tenants", r.Tenants), "muster settings set tenant_defaults."+r.Field+"="
	}
	verb, from := "drops", fmt.Sprint(r.From)
	if dryRun {
		verb = "would drop"
	}
	if strings.HasPrefix(from, "0") {
		from = "unlimited"
	}
	s.notef("The bucket retention of %s %s from %s to %s. This deletes the blocks that end before %s from the bucket:\n", whose, verb, from, r.To, r.Before)
	if r.AtMost == nil {
		s.notef("  The amount is unknown, because no node has counted the bucket's blocks.\n")
	} else {
		s.notef("  up to %s in %d blocks\n", humanize.IBytes(uint64(r.AtMost.Bytes)), r.AtMost.Blocks)
	}
	if r.Until == "" {
		s.notef("  The deletion starts immediately and cannot be undone.\n")
		return
	}
	s.notef("  The deletion is delayed until %s.\n  `%s%s` undoes the change; repeating it with --now deletes immediately.\n", r.Until, command, r.From)
}

// seriesRetention prints each entry's cutoff, series, largest metrics and recording rules. It prints nothing if effect is nil.
func (s stdio) seriesRetention(tenant string, effect *admin.SeriesRetentionEffect) {
	if effect == nil {
		return
	}
	count := func(n *int64) string {
		if n == nil {
			return "-"
		}
		return fmt.Sprint(*n)
	}
	var rows [][]string
	for i, r := range effect.Entries {
		match := "all other series"
		if r.Match != nil {
			match = *r.Match
		}
		rows = append(rows, []string{fmt.Sprint(i), string(*r.Keep), r.Cutoff, count(r.Series), match})
	}
	if n := effect.Unmatched; n != nil && *n > 0 {
		rows = append(rows, []string{"-", "-", "-", count(n), "no entry: the tenant's retention applies"})
	}
	s.printf("series_retention of tenant %s:\n", tenant)
	s.table([]string{"ENTRY", "KEEP", "CUTOFF", "SERIES", "FIRST MATCH"}, rows)
	s.largestMetrics(effect.Entries)
	for i, r := range effect.Entries {
		if len(r.RecordingRules) > 0 {
			s.printf("\nrecording rules with results that entry %d keeps for only %s:\n", i, *r.Keep)
		}
		for _, name := range r.RecordingRules {
			s.printf("  %s\n", display.Visible(name, ""))
		}
	}
}

// largestMetrics prints the total and the largest metrics of each entry. It prints nothing if the server has named none.
func (s stdio) largestMetrics(entries []admin.EntryEffect) {
	count := func(n int64) string {
		if n == 0 {
			return "-"
		}
		return fmt.Sprint(n)
	}
	var rows [][]string
	for i, r := range entries {
		if len(r.Largest) == 0 {
			continue
		}
		series, metrics := "-", "all metrics"
		if r.Series != nil {
			series = count(*r.Series)
		}
		largest := r.Largest
		if r.Metrics == 1 {
			metrics, largest = largest[0].Name, nil
		} else if r.Metrics > 1 {
			metrics = fmt.Sprintf("all %d metrics", r.Metrics)
		}
		rows = append(rows, []string{fmt.Sprint(i), string(*r.Keep), size(r.BytesPerDay), series, metrics})
		for _, m := range largest {
			rows = append(rows, []string{"", "", size(m.BytesPerDay), count(m.Series), m.Name})
		}
	}
	if len(rows) > 0 {
		s.printf("\n")
		s.table([]string{"ENTRY", "KEEP", "BYTES/DAY", "SERIES", "LARGEST METRICS"}, rows)
	}
}
