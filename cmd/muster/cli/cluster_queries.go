package cli

import (
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/muster-metrics/muster/api/prom"
)

const queriesPath = "/api/v1/queries"

func clusterQueries(std stdio) *cli.Command {
	return &cli.Command{
		Name:  "queries",
		Usage: "list running queries and the last hour's slowest, largest and failed queries, or cancel a query",
		Flags: []cli.Flag{&cli.StringFlag{Name: "cancel", Usage: "cancel the query with this ID"}},
		Action: func(c *cli.Context) error {
			if !c.IsSet("cancel") {
				return sendAndPrint(c, std, getRequest(queriesPath), std.queries)
			}
			r := request{method: http.MethodDelete, path: queriesPath + "/" + url.PathEscape(c.String("cancel"))}
			return sendAndPrint(c, std, r, func(a prom.CancelledQuery) { std.printf("cancelled query %s\n", a.ID) })
		},
	}
}

func (s stdio) queries(a prom.QueryList) {
	rows := make([][]string, 0, len(a.Queries))
	for _, q := range a.Queries {
		took := time.Duration(q.Seconds * float64(time.Second)).Round(100 * time.Millisecond).String()
		if q.Waiting {
			took += ", waiting"
		}
		rows = append(rows, []string{q.ID, queriedTenant(q.Tenant, q.AllTenants), took, size(q.MemoryBytes), q.From, dash(q.Client), truncateQuery(q.Query)})
	}
	s.table([]string{"ID", "TENANT", "RUNNING", "MEMORY", "FROM", "CLIENT", "QUERY"}, rows)
	if a.Recent != nil {
		s.finishedQueries(fmt.Sprintf("Slowest queries of the last hour (%v or more)", prom.SlowQueryFloor), a.Recent.Slowest)
		s.finishedQueries(fmt.Sprintf("Largest queries of the last hour (%s or more)", size(prom.LargeQueryFloor)), a.Recent.Largest)
		s.finishedQueries("Failed queries of the last hour", a.Recent.Failed)
	}
	s.missing(a.Missing)
}

// finishedQueries prints one list of recent queries below a title.
func (s stdio) finishedQueries(title string, queries []prom.FinishedQuery) {
	if len(queries) == 0 {
		s.printf("\n%s: none\n", title)
		return
	}
	rows := make([][]string, 0, len(queries))
	for _, q := range queries {
		age := max(time.Since(q.Finished), 0).Round(time.Second)
		took := time.Duration(q.Seconds * float64(time.Second)).Round(time.Millisecond)
		rows = append(rows, []string{
			age.String() + " ago", q.Node, queriedTenant(q.Tenant, q.AllTenants), took.String(), strconv.FormatInt(q.Series, 10),
			size(q.MemoryBytes), q.Endpoint, dash(truncateQuery(q.Query)), dash(truncateQuery(q.Error)),
		})
	}
	s.printf("\n%s:\n", title)
	s.table([]string{"FINISHED", "NODE", "TENANT", "DURATION", "SERIES", "MEMORY", "ENDPOINT", "QUERY", "ERROR"}, rows)
}

func queriedTenant(tenant string, all bool) string {
	if all {
		return "all tenants"
	}
	return tenant
}

// truncateQuery collapses text to a single line and truncates it to 80 characters.
func truncateQuery(text string) string {
	const most = 80
	line := []rune(strings.Join(strings.Fields(text), " "))
	if len(line) > most {
		return fmt.Sprintf("%s…", string(line[:most]))
	}
	return string(line)
}
