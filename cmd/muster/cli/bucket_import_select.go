package cli

import (
	"errors"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cmd/muster/cli/jsonlines"
	"github.com/muster-metrics/muster/ship/importer"
	"github.com/muster-metrics/muster/ship/shell"
)

// maxNamedTenants limits the tenants in a message of an import.
const maxNamedTenants = 20

// plan returns an import for each tenant that gets series.
func (im *importRun) plan(dir string, all []importer.ImportBlock) ([]*importRun, error) {
	s := &im.selection
	if s.Split && s.Label == "" {
		return nil, &failure{Code: exitUsage, Text: "--split needs the setting split_tenant_label, which is empty", Next: "run `muster settings set split_tenant_label=NAME`, which also applies to writes, or select series with --match"}
	}
	selects := s.Split || len(s.Match) > 0 || s.Rules != nil
	listing := im.listing
	if selects {
		listing.Present = nil // depends on the selected series
	}
	if s.Split {
		listing.ExpiredMs = 0 // depends on the tenant
	}
	blocks, err := im.choose(dir, all, listing)
	if err != nil {
		return nil, err
	}
	if !selects && s.Label == "" {
		im.missing = blocks
		return []*importRun{im}, nil
	}
	if err := im.selectSeries(blocks); err != nil {
		return nil, err
	}
	if selects && len(s.Blocks) == 0 {
		next := "check --match, --start and --end; a selector sees Prometheus' external labels only if --label adds them"
		if s.Rules != nil {
			next += "; check that --relabel does not drop all series"
		}
		return nil, &failure{Code: exitFailed, Text: "nothing was imported: no series in " + dir + " is selected", Next: next}
	}
	for i, text := range matchFlags(im.c) {
		if !s.Matched[i] {
			im.warn(fmt.Sprintf("--match %#q matches no series", text))
		}
	}
	if s.Rules != nil && !s.Rules.HasEffect() {
		im.warn("--relabel changes no series: check its rules before you delete the old series")
	}
	if s.Split {
		if len(im.listing.Deletions) > 0 {
			im.warn("the deletions of tenant " + im.Tenant + " do not apply to the series that other tenants get; exclude deleted series with --match, or delete them there too")
		}
		return im.splitRuns(dir)
	}
	im.take(s.Blocks[im.Tenant])
	im.warnOfKeptLabel()
	return []*importRun{im}, nil
}

// selectSeries verifies the blocks, and adds them to the selection.
func (im *importRun) selectSeries(blocks []importer.ImportBlock) error {
	var order []*importer.ImportBlock
	for i := range blocks {
		order = append(order, &blocks[i])
	}
	err := im.verifyEach(order, "reading", func(b *importer.ImportBlock) error {
		shares, err := im.selection.Add(im.c.Context, *b)
		if err == nil && shares == 0 {
			im.skip(*b, "it has no series to import")
		}
		return err
	})
	if errors.Is(err, importer.ErrRules) {
		return &failure{Code: exitFailed, Text: "nothing was imported: " + errors.Unwrap(err).Error(), Next: "change the rules, or leave the series out with --match"}
	}
	if errors.Is(err, importer.ErrTooManyTenants) {
		return &failure{Code: exitFailed, Text: fmt.Sprintf("nothing was imported: %v in the label %s", importer.ErrTooManyTenants, im.selection.Label), Next: "import fewer tenants at a time, with --match"}
	}
	return err
}

// take sorts the tenant's shares of the blocks into expired, present and missing ones.
func (im *importRun) take(shares []importer.ImportBlock) {
	for _, b := range shares {
		b = b.For(im.listing.Target)
		if !im.setAside(b, im.listing) {
			im.missing = append(im.missing, b)
		}
	}
}

// splitRuns returns the imports of --split, or an error that names the invalid and missing tenants.
func (im *importRun) splitRuns(dir string) (runs []*importRun, _ error) {
	var invalid, unknown []string
	blocks := 0
	im.grouped = &groupedWarnings{tenants: map[string][]string{}}
	for _, id := range sortedKeys(im.selection.Blocks) {
		if !state.ValidTenantID(id) {
			invalid = append(invalid, id)
			continue
		}
		one := &importRun{c: im.c, std: im.std, cl: im.cl, prefix: "tenant " + id + ": ", Tenant: id, DryRun: im.DryRun, Skipped: map[string]string{}}
		one.isLines = im.isLines
		one.grouped = im.grouped
		err := one.list()
		var f *failure
		switch {
		case errors.As(err, &f) && f.status == http.StatusNotFound:
			unknown = append(unknown, id)
			continue
		case err != nil:
			return nil, err
		}
		one.take(im.selection.Blocks[id])
		blocks += len(one.missing) + one.Present
		runs = append(runs, one)
	}
	switch {
	case len(invalid)+len(unknown) > 0:
		return nil, im.badTenants(invalid, unknown)
	case blocks == 0:
		return nil, allSkipped(dir)
	}
	return runs, nil
}

func (im *importRun) badTenants(invalid, unknown []string) error {
	var problems, patterns []string
	all := slices.Concat(invalid, unknown)
	for _, id := range all[:min(len(all), maxNamedTenants)] {
		patterns = append(patterns, regexp.QuoteMeta(id))
	}
	matcher := fmt.Sprintf("%s!~%q", im.selection.Label, strings.Join(patterns, "|"))
	next := "leave their series out with --match " + shell.Word("{"+matcher+"}")
	if len(im.selection.Match) > 0 {
		next = "leave their series out by adding " + matcher + " to each --match"
	}
	if len(unknown) > 0 {
		problems = append(problems, "tenants that do not exist ("+namedTenants(unknown)+")")
		next = "create the tenants with `muster tenant create`, or " + next
	}
	if len(invalid) > 0 {
		problems = append(problems, "invalid tenant IDs ("+namedTenants(invalid)+")")
	}
	return &failure{Code: exitFailed, Text: "nothing was imported: the label " + im.selection.Label + " names " + strings.Join(problems, " and "), Next: next}
}

func namedTenants(ids []string) string {
	var quoted []string
	for _, id := range ids[:min(len(ids), maxNamedTenants)] {
		quoted = append(quoted, fmt.Sprintf("%.130q", id))
	}
	if len(ids) > maxNamedTenants {
		quoted = append(quoted, fmt.Sprintf("and %d more", len(ids)-maxNamedTenants))
	}
	return strings.Join(quoted, ", ")
}

// warnOfKeptLabel warns if an import without --split stores series differently than writes do.
func (im *importRun) warnOfKeptLabel() {
	values := map[string]bool{}
	for _, b := range im.missing {
		for _, value := range b.KeptLabel() {
			values[value] = true
		}
	}
	label := im.selection.Label
	others := without(sortedKeys(values), []string{im.Tenant})
	switch {
	case len(others) > 0:
		im.warn(fmt.Sprintf("tenant %s would get series of other tenants, such as %s, according to their label %s (split_tenant_label); import with --split, or only this tenant's series with --split --match %s",
			im.Tenant, namedTenants(others), label, shell.Word(fmt.Sprintf("{%s=%q}", label, im.Tenant))))
	case len(values) > 0 && !im.selection.Keep:
		im.warn(fmt.Sprintf("series would keep the label %s (split_tenant_label), which writes remove, so history and new samples would be different series; import with --split", label))
	}
}

// splitImport is the JSON output of --split.
type splitImport struct {
	DryRun bool `json:"dry_run"`
	// Skipped has the blocks that were skipped for all tenants.
	Skipped map[string]string `json:"skipped"`
	Tenants []*importRun      `json:"tenants"`
	Source  *jsonlines.Counts `json:"source,omitempty"`
}

func (im *importRun) printSplit(runs []*importRun) error {
	for _, one := range runs {
		one.reportDeletions()
	}
	if wantsJSON(im.c) {
		return im.std.json(splitImport{DryRun: im.DryRun, Skipped: im.Skipped, Tenants: runs, Source: im.Source})
	}
	for _, one := range runs {
		one.printText()
	}
	return nil
}
