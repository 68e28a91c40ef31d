package cli

import (
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/muster-metrics/muster/api/prom"
)

const queriesPath = "/api/v1/queries"

func clusterQueries(std stdio) *cli.Command {
	return &cli.Command{
		Name:  "queries",
		Usage: "list running queries, or cancel one",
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
		tenant := q.Tenant
		if q.AllTenants {
			tenant = "all tenants"
		}
		rows = append(rows, []string{q.ID, tenant, took, size(q.MemoryBytes), q.From, dash(q.Client), truncateQuery(q.Query)})
	}
	s.table([]string{"ID", "TENANT", "RUNNING", "MEMORY", "FROM", "CLIENT", "QUERY"}, rows)
	s.missing(a.Missing)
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
