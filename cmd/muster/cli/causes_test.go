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
	}{
		{cause.PowerFailure, false},
		{cause.AcceptedLoss, false},
		{cause.LostBeforeUpload, false},
		{cause.DiscardedBlocks, false},
		{cause.LostTenant, false},
		{cause.ConflictingValues, false},
		{cause.LabelsNotIgnored, false},
		{cause.BucketUnread, true},
		{cause.DroppedBlocks, true},
		{cause.UploadsNotLoaded, true},
		{cause.UnknownBlocks, true},
		{cause.MissingBlock, true},
		{cause.DamagedBlock, true},
		{cause.OtherCluster, true},
		{cause.FormerTenant, true},
		{cause.OnlyDownsampled, true},
		{cause.AmbiguousLabel, true},
	}
	isReported := func(h http.Header, text string) bool {
		var tenant importTenant
		tenant.noteUnread(h, []string{text})
		return tenant.unread != nil
	}
	var tested cause.Set
	for _, c := range cases {
		tested = append(tested, c.cause)
		assert.Equal(t, c.reported, isReported(headerWith(c.cause), "another wording"), c.cause)
		assert.Equal(t, c.reported, isReported(headerWith(c.cause), "samples may be missing: another wording"), c.cause)
	}
	assert.ElementsMatch(t, warningCauses(t), tested)
	assert.True(t, isReported(headerWith("of_a_later_release"), "a new warning"))
	assert.False(t, isReported(headerWith(), `PromQL warning: "samples may be missing:"`))
}

func TestTheAdviceOnAQueryDependsOnItsCauses(t *testing.T) {
	advice := func(h http.Header, text string) string {
		f := &failure{Text: text, causes: cause.Read(h)}
		f.adviseOnQuery()
		return f.Next
	}
	for _, c := range []struct {
		causes cause.Set
		want   string
	}{
		{cause.Set{cause.Incomplete}, "add --partial to see the available data"},
		{cause.Set{cause.Incomplete, cause.NodesSilent}, "start the missing nodes, or add --partial to see the available data"},
		{cause.Set{cause.Incomplete, cause.NoCluster}, "run `muster cluster init` here, or `muster cluster join`"},
		{cause.Set{cause.Other}, ""},
	} {
		assert.Equal(t, c.want, advice(headerWith(c.causes...), "another wording"))
	}
	assert.Empty(t, advice(headerWith(cause.Other), `parse error: unexpected "incomplete answer: "`))
}

func TestRemovedAndSilentNodesAreRecognizedInAnyWording(t *testing.T) {
	isRemoved := func(h http.Header, text string) bool {
		return (&failure{Text: text, status: http.StatusForbidden, Node: "n1", causes: cause.Read(h)}).isFromRemoved("n1")
	}
	assert.True(t, isRemoved(headerWith(cause.NodeRemoved), "another wording"))
	assert.False(t, isRemoved(headerWith(), "n1 was removed from cluster c"))

	current := clusterstatus.Status{Alarms: []clusterstatus.Alarm{{Kind: "node_down", Node: "n2", Text: "another wording"}, {Kind: "node_impaired", Node: "n3"}}}
	assert.Equal(t, "unreachable", shownState(current, "n2", "active"))
	assert.NotEqual(t, "unreachable", shownState(current, "n3", "active"))
}
