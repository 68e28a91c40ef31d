package cli

import (
	"go/ast"
	"go/parser"
	"go/token"
	"net/http"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/api/cause"
	"github.com/muster-metrics/muster/api/clusterstatus"
)

func headerWith(causes ...cause.Code) http.Header {
	h := http.Header{}
	cause.Set(causes).Write(h)
	return h
}

// warningCauses returns the codes that package cause declares for the warnings of queries.
func warningCauses(t *testing.T) (all cause.Set) {
	file, err := parser.ParseFile(token.NewFileSet(), "../../../api/cause/cause.go", nil, parser.ParseComments)
	require.NoError(t, err)
	for _, d := range file.Decls {
		group, ok := d.(*ast.GenDecl)
		if !ok || !strings.Contains(group.Doc.Text(), "a query's warnings") {
			continue
		}
		for _, spec := range group.Specs {
			code, err := strconv.Unquote(spec.(*ast.ValueSpec).Values[0].(*ast.BasicLit).Value)
			require.NoError(t, err)
			all = append(all, cause.Code(code))
		}
	}
	return all
}

func TestAnImportReportsTheWarningsAboutUnreadSamples(t *testing.T) {
	cases := []struct {
		cause    cause.Code
		reported bool
		older    string // the wording of 0.7.0
	}{
		{cause.PowerFailure, false, "samples that were written in the last seconds before a power cut may be missing, and no node has them: from 1 to 2 (n1)"},
		{cause.AcceptedLoss, false, "samples from 1 to 2 may be missing: an operator has accepted their loss at n1"},
		{cause.LostBeforeUpload, false, "samples may be missing from the bucket, because nodes lost data or power before the upload: from 1 to 2"},
		{cause.DiscardedBlocks, false, "samples of tenant a before 1 may be missing: a node without a bucket has deleted their blocks to stay below --tsdb.retention.size"},
		{cause.LostTenant, false, "the tenant does not exist, but may have been lost when the cluster was recovered"},
		{cause.ConflictingValues, false, "replicas have different values for the same series and timestamp"},
		{cause.LabelsNotIgnored, false, "samples may count twice: ignored_external_labels was not applied to block 1"},
		{cause.BucketUnread, true, "imported samples of this time range were not read from the bucket: they need the setting history"},
		{cause.DroppedBlocks, true, "samples of tenant a before 1 may be missing: a node has dropped their blocks for disk space, and they were not read from the bucket"},
		{cause.UploadsNotLoaded, true, "samples of tenant a before 1 may be missing: a node has dropped their blocks for disk space within the last hour, and the catalogue or the Store Gateway may not have loaded them yet"},
		{cause.UnknownBlocks, true, "samples may be missing: the bucket may have unknown blocks"},
		{cause.MissingBlock, true, "samples may be missing: block 1 is missing from the bucket"},
		{cause.DamagedBlock, true, "samples may be missing: the meta.json of block 1 in the bucket is corrupt"},
		{cause.OtherCluster, true, "samples may be missing: blocks that the cluster c uploaded for a tenant named a were not read"},
		{cause.FormerTenant, true, "samples may be missing: block 1 and possibly others were not read before 2"},
		{cause.OnlyDownsampled, true, "samples are missing: the bucket has only downsampled blocks of tenant a for 1"},
		{cause.AmbiguousLabel, true, `samples may be missing or count twice: tenant a writes both cluster="x" and exported_cluster="x"`},
	}
	isReported := func(h http.Header, text string) bool {
		var tenant importTenant
		tenant.noteUnread(h, []string{text}, nil)
		return tenant.unread != nil
	}
	var tested cause.Set
	for _, c := range cases {
		tested = append(tested, c.cause)
		assert.Equal(t, c.reported, isReported(headerWith(c.cause), "another wording"), c.cause)
		assert.Equal(t, c.reported, isReported(headerWith(c.cause), "samples may be missing: another wording"), c.cause)
		assert.Equal(t, c.reported, isReported(http.Header{}, c.older), "%s from an older node", c.cause)
	}
	assert.ElementsMatch(t, warningCauses(t), tested)
	assert.True(t, isReported(headerWith("of_a_later_release"), "a new warning"))
	assert.False(t, isReported(headerWith(), `PromQL warning: "samples may be missing:"`))
}

func TestTheAdviceOnAQueryDependsOnItsCauses(t *testing.T) {
	advice := func(h http.Header, text string) string {
		f := &failure{Text: text, causes: causesOf(h, text)}
		f.adviseOnQuery()
		return f.Next
	}
	for _, c := range []struct {
		causes      cause.Set
		older, want string
	}{
		{cause.Set{cause.Incomplete}, "incomplete answer: too few copies are left", "add --partial to see the available data"},
		{cause.Set{cause.Incomplete, cause.NodesSilent}, "incomplete answer: n2 and n3 do not answer", "start the missing nodes, or add --partial to see the available data"},
		{cause.Set{cause.Incomplete, cause.NoCluster}, "incomplete answer: no leader: this node belongs to no cluster; init one or join", "run `muster cluster init` here, or `muster cluster join`"},
		{cause.Set{cause.Other}, "1:1: parse error", ""},
	} {
		assert.Equal(t, c.want, advice(headerWith(c.causes...), "another wording"))
		assert.Equal(t, c.want, advice(http.Header{}, c.older))
	}
	assert.Empty(t, advice(headerWith(cause.Other), `parse error: unexpected "incomplete answer: "`))
}

func TestRemovedAndSilentNodesAreRecognizedInAnyWording(t *testing.T) {
	isRemoved := func(h http.Header, text string) bool {
		return (&failure{status: http.StatusForbidden, Node: "n1", causes: causesOf(h, text)}).isFromRemoved("n1")
	}
	assert.True(t, isRemoved(headerWith(cause.NodeRemoved), "another wording"))
	assert.True(t, isRemoved(http.Header{}, "n1 was removed from cluster c"))
	assert.False(t, isRemoved(headerWith(), "n1 was removed from cluster c"))

	current := clusterstatus.Status{Alarms: []clusterstatus.Alarm{{Kind: "node_down", Node: "n2", Text: "another wording"}, {Kind: "node_impaired", Node: "n3"}}}
	older := clusterstatus.Status{Problems: []string{"n2 has not responded for 12s"}}
	for _, st := range []clusterstatus.Status{current, older} {
		assert.True(t, isSilent(st, "n2"))
		assert.False(t, isSilent(st, "n3"))
	}
}
