package rules_test

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
	promrules "github.com/prometheus/prometheus/rules"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"

	"github.com/muster-metrics/muster/api/prom"
	"github.com/muster-metrics/muster/api/rules"
	"github.com/muster-metrics/muster/api/tenancy"
	"github.com/muster-metrics/muster/cluster/fanout"
	"github.com/muster-metrics/muster/cluster/pki"
	"github.com/muster-metrics/muster/cluster/ruler"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cluster/state/statetest"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/scripts/testkit/apitest"
	"github.com/muster-metrics/muster/tsdb/budget"
)

var evaluatedAt = time.Date(2020, 1, 2, 3, 4, 5, 0, time.UTC)

// bed is a cluster with the tenants a and b, in which n2 owns all groups and n1 receives the requests.
type bed struct {
	*statetest.Cluster
	*ruler.Ruler
	t        *testing.T
	statuses map[ruler.Key]ruler.GroupStatus
	owner    *grpc.ClientConn
	api      *rules.API
	mux      *http.ServeMux
	tokens   map[string]string // by default, tokens with the access "rules" under their tenants' IDs

	noLeader, ownerSilent bool
	failedReport          string
	largestReport         atomic.Int64
}

func withBed(t *testing.T, test func(*testing.T, *bed)) {
	testkit.Bubble(t, func(t *testing.T) {
		settings := state.DefaultSettings()
		settings.TenantAuth = clusterpb.TenantAuth_AUTH_HEADER
		b := &bed{Cluster: statetest.New(t, time.Now, settings), Ruler: ruler.New(ruler.Config{}), t: t, statuses: map[ruler.Key]ruler.GroupStatus{}, tokens: map[string]string{}}
		b.Join("n2")
		b.Apply(&clusterpb.SetEvaluators{Nodes: []string{"n2"}})
		for _, id := range []string{"a", "b"} {
			b.Apply(&clusterpb.PutTenant{Id: id, Spec: selfService()})
			b.addToken(id, id, clusterpb.TokenAccess_ACCESS_RULES)
		}
		members, server := b.members("n2"), grpc.NewServer(grpc.UnaryInterceptor(b.intercept))
		rules.New(b, b, members)
		members.Register(server)
		b.owner = apitest.Serve(t, server)
		b.start(nil)
		test(t, b)
	})
}

func selfService() *clusterpb.TenantSpec {
	return &clusterpb.TenantSpec{Rules: &clusterpb.RuleOptions{SelfService: new(true)}}
}

// start replaces the node that receives the requests. The operator's routes are under /operator.
func (b *bed) start(memory *budget.Memory) {
	b.api = rules.New(b, b, b.members("n1"))
	queries := prom.New(prom.Config{Self: "n1", State: b.State, ReadPoint: b.Barrier, Memory: memory})
	queries.Rules = b.api
	auth := tenancy.New(b.State, tenancy.Config{})
	b.mux = http.NewServeMux()
	b.mux.Handle("/api/", auth.Query(queries.ServeTenant))
	b.mux.Handle("/operator/", http.StripPrefix("/operator", http.HandlerFunc(queries.ServeOperator)))
	for pattern, serve := range b.api.TenantRoutes() {
		b.mux.Handle(pattern, auth.Query(serve))
	}
}

func (b *bed) members(self string) *fanout.Group {
	return fanout.New(fanout.Config{
		Self: self, State: b.State, Dial: func(context.Context, string) (*grpc.ClientConn, error) { return b.owner, nil },
		Health: func() []*clusterpb.Health {
			if b.ownerSilent {
				return nil
			}
			return []*clusterpb.Health{{Report: &clusterpb.Report{Node: "n2"}}}
		},
	})
}

func (b *bed) intercept(ctx context.Context, req any, _ *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (any, error) {
	if req.(*peerpb.ReportRequest).GetSubject() == b.failedReport {
		return nil, errors.New("this version has no such report")
	}
	resp, err := handle(ctx, req)
	b.largestReport.Store(max(b.largestReport.Load(), int64(len(resp.(*peerpb.ReportResponse).GetAnswer()))))
	return resp, err
}

func (b *bed) Status(key ruler.Key) (ruler.GroupStatus, bool) {
	s, ok := b.statuses[key]
	return s, ok
}

func (b *bed) Barrier(context.Context) (uint64, error) {
	if b.noLeader {
		return 0, errors.New("no leader")
	}
	return b.State().Revision(), nil
}

// Propose takes time, so that concurrent changes overlap.
func (b *bed) Propose(ctx context.Context, cmd *clusterpb.Command) (*clusterpb.ProposeResponse, error) {
	time.Sleep(10 * time.Millisecond)
	return b.Cluster.Propose(ctx, cmd)
}

func (b *bed) addToken(name, tenant string, access clusterpb.TokenAccess) {
	token, err := pki.TokenFrom(pki.Fingerprint{}, rand.Reader)
	require.NoError(b.t, err)
	b.Apply(&clusterpb.CreateTenantToken{Tenant: tenant, Token: &clusterpb.TenantToken{Id: token.ID, Hash: token.Hash(), Access: access}})
	b.tokens[name] = token.Text()
}

func (b *bed) put(tenant, namespace, text string) {
	file, err := rules.Check(b.State(), tenant, namespace, []byte(text))
	require.NoError(b.t, err)
	b.Apply(&clusterpb.PutRules{Tenant: tenant, Files: []*clusterpb.RuleFile{file}})
}

// evaluate evaluates a tenant's rules on the owner. Each query returns the given number of series.
func (b *bed) evaluate(tenant string, series int, value float64) {
	query := func(context.Context, string, time.Time) (v promql.Vector, _ error) {
		for i := range series {
			v = append(v, promql.Sample{Metric: labels.FromStrings("tenant_id", fmt.Sprint(i)), F: value})
		}
		return v, nil
	}
	for _, d := range b.Definitions(b.State(), tenant) {
		s := ruler.GroupStatus{LastEvaluation: evaluatedAt, EvaluationTime: time.Second}
		for _, spec := range d.Spec.Rules {
			expr, err := parser.NewParser(parser.Options{}).ParseExpr(spec.Expr)
			require.NoError(b.t, err)
			ls := promrules.FromMaps(d.Spec.Labels, spec.Labels)
			var r promrules.Rule = promrules.NewRecordingRule(spec.Record, expr, ls)
			if spec.Alert != "" {
				r = promrules.NewAlertingRule(spec.Alert, expr, time.Duration(spec.For), 0, ls, labels.FromMap(spec.Annotations), labels.EmptyLabels(), "", true, slog.Default())
			}
			_, err = r.Eval(b.t.Context(), 0, evaluatedAt, query, nil, 0)
			require.NoError(b.t, err)
			r.SetHealth(promrules.HealthGood)
			r.SetEvaluationTimestamp(evaluatedAt)
			s.Rules = append(s.Rules, r)
		}
		b.statuses[d.Key] = s
	}
}

// send sends a request such as "GET /rules" with the named token, if there is one, and pairs of headers.
func (b *bed) send(to http.Handler, token, request, body string, header ...string) *httptest.ResponseRecorder {
	method, path, _ := strings.Cut(request, " ")
	r, w := httptest.NewRequestWithContext(b.t.Context(), method, path, strings.NewReader(body)), httptest.NewRecorder()
	if token != "" {
		r.Header.Set("Authorization", "Bearer "+b.tokens[token])
	}
	for i := 0; i+1 < len(header); i += 2 {
		r.Header.Set(header[i], header[i+1])
	}
	to.ServeHTTP(w, r)
	return w
}

// expect is like send, but checks the status and returns the body.
func (b *bed) expect(code int, token, request, body string, header ...string) string {
	b.t.Helper()
	w := b.send(b.mux, token, request, body, header...)
	require.Equal(b.t, code, w.Code, "%s as %s: %.500s", request, token, w.Body)
	return w.Body.String()
}

func (b *bed) get(path string) string {
	b.t.Helper()
	return b.expect(http.StatusOK, "a", "GET "+path, "")
}
