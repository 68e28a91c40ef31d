package e2e

import (
	"go/ast"
	"go/parser"
	"go/token"
	"net/http"
	"net/url"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/common/config"
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/storage/remote"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
)

// answerRow is a row of the table "Answers" in docs/write-api.md.
type answerRow struct {
	outcome, storable string
	status, action    map[string]string // by column
}

type answerTable []answerRow

func readAnswerTable(t *testing.T) (table answerTable) {
	var columns []string
	for line := range strings.Lines(sectionOf(t, "docs/write-api.md", "Answers")) {
		if !strings.HasPrefix(line, "| ") {
			continue
		}
		cells := strings.Split(strings.TrimSuffix(strings.TrimSpace(line)[1:], "|"), "|")
		for i := range cells {
			cells[i] = strings.TrimSpace(cells[i])
		}
		if columns == nil {
			columns = cells
			continue
		}
		row := answerRow{cells[0], cells[1], map[string]string{}, map[string]string{}}
		for i := 2; i < len(cells); i++ {
			if cells[i] != "" {
				row.status[columns[i]], row.action[columns[i]], _ = strings.Cut(cells[i], " ")
			}
		}
		table = append(table, row)
	}
	require.NotEmpty(t, table)
	return table
}

// row returns the only row whose outcome contains a text.
func (table answerTable) row(t *testing.T, text string) answerRow {
	rows := slices.DeleteFunc(slices.Clone(table), func(r answerRow) bool { return !strings.Contains(r.outcome, text) })
	require.Len(t, rows, 1, text)
	return rows[0]
}

// prometheusRetries asks Prometheus' own client.
func prometheusRetries(t *testing.T, status string) bool {
	code, err := strconv.Atoi(status)
	require.NoError(t, err)
	server := testkit.NewServer(t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(code) }))
	at := &url.URL{Scheme: "http", Host: server.Listener.Addr().String()}
	client, err := remote.NewWriteClient("test", &remote.ClientConfig{URL: &config.URL{URL: at}, Timeout: model.Duration(time.Hour)})
	require.NoError(t, err)
	_, err = client.Store(t.Context(), nil, 0)
	require.ErrorContains(t, err, "HTTP status "+status)
	_, retries := err.(remote.RecoverableError) //nolint:errorlint // the client does not wrap it
	return retries
}

func TestSendersRetryWhatCanBeStoredLaterAndDropTheRest(t *testing.T) {
	t.Parallel()
	among := func(all ...string) func(string) bool { return func(s string) bool { return slices.Contains(all, s) } }
	retries := map[string]func(status string) bool{
		"Prometheus": func(s string) bool { return prometheusRetries(t, s) },
		// VictoriaMetrics 1.150, sendBlockHTTP in app/vmagent/remotewrite/client.go
		"vmagent": func(s string) bool { return !among("400", "409", "415")(s) },
		// OpenTelemetry collector 0.159, isRetryableStatusCode in exporter/otlphttpexporter/otlp.go
		"OTLP/HTTP": among("429", "502", "503", "504"),
		// The same, shouldRetry in exporter/otlpexporter/otlp.go. ResourceExhausted would need a RetryInfo.
		"OTLP/gRPC": among("Canceled", "DeadlineExceeded", "Aborted", "OutOfRange", "Unavailable", "DataLoss"),
		// Thanos, isConflict in pkg/receive/handler.go
		"Thanos router": func(s string) bool { return s != "AlreadyExists" },
	}
	for _, row := range readAnswerTable(t) {
		for sender, status := range row.status {
			if sender == "text" || among("200", "204", "OK")(status) {
				assert.Empty(t, row.action[sender], "%s, %s", row.outcome, sender)
				continue
			}
			action := map[bool]string{true: "retries", false: "drops"}[retries[sender](status)]
			assert.Equal(t, action, row.action[sender], "%s, %s", row.outcome, sender)
			if row.storable != "after a fix" {
				assert.Equal(t, map[string]string{"yes": "retries", "no": "drops"}[row.storable], action, "%s, %s", row.outcome, sender)
			}
		}
	}
}

// The outcomes of the table, each by a part of its text.
const (
	rowStored      = "stored by"
	rowSome        = "some samples"
	rowAll         = "all samples"
	rowLabel       = "split label"
	rowMalformed   = "malformed"
	rowLarge       = "too large"
	rowUnsupported = "unsupported"
	rowRate        = "[rate limit]"
	rowWebRate     = "--web.config.file"
	rowStandby     = "standby"
	rowNotReady    = "not ready"
	rowUntrusted   = "untrusted"
	rowCredential  = "credential"
	rowTenant      = "suspended"
	rowPage        = "web page"
	rowPath        = "unknown path"
	rowMethod      = "wrong method"
	rowRouterLarge = "--max-decoded-bytes"
	rowRouterBad   = "message is invalid"
	rowInternal    = "internal error"
)

// refusalSites has the outcomes of each declaration that names a status other than success, 503 and Unavailable.
var refusalSites = map[string][]string{
	"account.Answer":           {rowSome, rowRate},
	"account.AnswerV2":         {rowSome},
	"account.Fail":             {rowRate},
	"account.Retryable":        {rowRate},
	"admit.Decode":             {rowLarge},
	"admit.TooLarge":           {rowLarge},
	"admit.bodyError":          {rowMalformed},
	"admit.decodedSize":        {rowLarge},
	"admit.readAtMost":         {rowLarge},
	"ingest.UnknownPaths":      {rowPath},
	"ingest.answer":            {rowSome},
	"ingest.bodyFormat":        {rowUnsupported},
	"ingest.bodyFormatOf":      {rowUnsupported},
	"ingest.seriesTooLarge":    {rowLarge},
	"ingest.grpcError":         {rowStandby, rowRate, rowAll},
	"ingest.parseParameters":   {rowMalformed},
	"ingest.receive":           {rowLarge},
	"ingest.remoteWrite":       {rowRouterBad, rowCredential},
	"ingest.reportFailure":     {rowRate},
	"ingest.sentStatus":        {rowRate, rowSome, rowLarge, rowLabel},
	"ingest.statusOf":          {rowLarge, rowRate, rowMalformed, rowTenant},
	"ingest.textBodyFormat":    {rowUnsupported},
	"ingest.unsupported":       {rowUnsupported},
	"otlp.Failed":              {rowMalformed},
	"otlp/answer.go":           {rowTenant, rowPath, rowLarge, rowRate},
	"otlpgrpc.ServeHTTP":       {rowUnsupported},
	"otlpgrpc.exportRequest":   {rowPath, rowUnsupported, rowInternal},
	"tenancy.checkOrigin":      {rowPage},
	"tenancy.admit":            {rowTenant},
	"tenancy.authenticate":     {rowCredential},
	"tenancy.byCertificate":    {rowCredential},
	"tenancy.byToken":          {rowCredential},
	"tenancy.checkAccess":      {rowTenant},
	"tenancy.checkAgreement":   {rowTenant},
	"tenancy.checkCertificate": {rowTenant},
	"tenancy.checkHeaders":     {rowTenant},
	"tenancy.guard":            {rowTenant}, // it refuses only reads
	"tenancy.invalidTenantID":  {rowMalformed},
	"tenancy.newGrant":         {rowTenant, rowMalformed},
	"tenancy.unknownToken":     {rowTenant, rowCredential},
	"tenancy.writeHeader":      {rowCredential},
	"tenancy.writeJSON":        {rowCredential, rowMalformed},
	"tenancy/refusal.go":       {rowCredential, rowMalformed, rowTenant},
	"tlsconfig.Wrap":           {rowWebRate},
}

// statusesIn returns the HTTP statuses and gRPC codes that a declaration names, also through the functions that build
// refusals. An HTTP status is returned as its number.
func statusesIn(decl ast.Node) (all []string) {
	numbers := map[string]string{"StatusRequestEntityTooLarge": "413"}
	for code := range 600 {
		numbers["Status"+strings.ReplaceAll(http.StatusText(code), " ", "")] = strconv.Itoa(code)
	}
	ast.Inspect(decl, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.SelectorExpr:
			pkg, _ := n.X.(*ast.Ident)
			if number, ok := numbers[n.Sel.Name]; ok && pkg.String() == "http" {
				all = append(all, number)
			} else if pkg.String() == "codes" && n.Sel.Name != "Code" {
				all = append(all, n.Sel.Name)
			}
		case *ast.Ident:
			all = append(all, map[string]string{"unsupported": "415", "TooLarge": "413"}[n.Name])
		}
		return true
	})
	return slices.DeleteFunc(all, func(s string) bool { return slices.Contains([]string{"", "200", "204", "503", "Unavailable"}, s) })
}

func TestEveryRefusalOfAWriteHasARow(t *testing.T) {
	t.Parallel()
	const root = "../../../"
	found := map[string][]string{}
	for _, pattern := range []string{
		"ingest/*.go", "ingest/admit/*.go", "ingest/otlp/*.go", "ingest/account/result.go",
		"api/tenancy/*.go", "api/trust/*.go", "api/otlpgrpc/*.go", "api/listener/*.go", "api/ports/*.go", "api/tlsconfig/web.go",
	} {
		paths, err := filepath.Glob(root + pattern)
		require.NoError(t, err)
		require.NotEmpty(t, paths, pattern)
		for _, path := range slices.DeleteFunc(paths, func(p string) bool { return strings.HasSuffix(p, "_test.go") }) {
			file, err := parser.ParseFile(token.NewFileSet(), path, nil, 0)
			require.NoError(t, err)
			for _, decl := range file.Decls {
				site := file.Name.Name + "/" + filepath.Base(path)
				if f, ok := decl.(*ast.FuncDecl); ok {
					site = file.Name.Name + "." + f.Name.Name
				}
				if statuses := statusesIn(decl); len(statuses) > 0 {
					found[site] = append(found[site], statuses...)
				}
			}
		}
	}
	table := readAnswerTable(t)
	for site, statuses := range found {
		documented := []string{"NotFound"} // the code in the body of an OTLP/HTTP 404
		for _, outcome := range refusalSites[site] {
			for _, status := range table.row(t, outcome).status {
				documented = append(documented, status)
			}
		}
		assert.Subset(t, documented, statuses, "add the refusals of %s to refusalSites, and to the table in docs/write-api.md", site)
	}
	for site := range refusalSites {
		assert.Contains(t, found, site, "remove it from refusalSites")
	}
}
