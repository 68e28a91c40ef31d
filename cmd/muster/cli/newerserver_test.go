package cli

import (
	"bytes"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cmd/muster/server"
)

// The objects of a newer release. The names of its new fields start with "new", and a float64
// cannot hold their numbers. Tenant b also has a new value in a known field.
const (
	newerTenantA = `{"id":"a","state":"active","version":7,"retention":"20d","new":9007199254740993,"limits":{"active_series":5,"new":{"x":[1]}},` +
		`"rules":{"new":"5m"},"ha":{"enabled":true,"new":true},"relabel":[{"regex":"x","action":"labeldrop","new":"y"}]}`
	newerTenantB  = `{"id":"b","state":"active","version":8,"shards":"adaptive","new":{"x":1}}`
	newerRing     = `{"name":"default","tenants":[],"nodes":[],"replication_factor":3,"write_quorum":"all","slots":64,"version":3,"new":9007199254740993}`
	newerSettings = `{"default_tenant":"d","tenant_auth":"token","version":2,"new":9007199254740993,"tenant_defaults":{"new":1,"limits":{"rules":9,"new":2}}}`
)

// onNewerServer runs a command against a mock of a newer release. It returns the exit code, the
// output, and each change as its method, path, If-Match header and body.
func onNewerServer(t *testing.T, args ...string) (code int, output string, changes []string) {
	t.Helper()
	objects := map[string]string{
		tenantsPath: `{"tenants":[` + newerTenantA + `,` + newerTenantB + `]}`, tenantPath("a"): newerTenantA,
		ringsPath: `{"rings":[` + newerRing + `]}`, ringPath("default"): newerRing, settingsPath: newerSettings,
		membersPath: `{"members":[{"name":"n1","state":"active","new":1}]}`, statusPath: `{"new":1}`,
		deletionsPath: `{"deletions":[]}`,
	}
	var mu sync.Mutex
	s := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		mu.Lock()
		defer mu.Unlock()
		switch {
		case r.Method == http.MethodGet:
			io.WriteString(w, objects[r.URL.Path])
			return
		case r.Header.Get("If-Match") == `"0"`:
			w.WriteHeader(http.StatusPreconditionFailed)
		case !r.URL.Query().Has("dry_run"):
			body, _ := io.ReadAll(r.Body)
			changes = append(changes, strings.Join([]string{r.Method, r.URL.Path, r.Header.Get("If-Match"), string(body)}, " "))
		}
		io.WriteString(w, `{"revision":9,"new":1}`)
	}))
	dir, err := os.MkdirTemp("", "node") // the path of a socket must be short
	require.NoError(t, err)
	defer os.RemoveAll(dir)
	require.NoError(t, s.Listener.Close())
	s.Listener, err = net.Listen("unix", filepath.Join(dir, server.SocketName))
	require.NoError(t, err)
	s.Start()
	var out bytes.Buffer
	code = Run(t.Context(), append([]string{"muster", "--data-dir", dir}, args...), &out, &out)
	s.Close()
	return code, out.String(), changes
}

func TestCommandsKeepTheFieldsOfANewerServer(t *testing.T) {
	const (
		rule   = `{"action":"labeldrop","regex":"x"}`
		kept   = `{"action":"labeldrop","new":"y","regex":"x"}`
		other  = `{"action":"labeldrop","regex":"z"}`
		putA   = `PUT /api/v1/tenants/a "7" {"ha":{"enabled":true,"new":true},`
		limits = `"limits":{"active_series":5,"new":{"x":[1]}},"new":9007199254740993,`
		rest   = `"rules":{"new":"5m"},"state":"active"}`
		sameA  = `{id: a, retention: 20d, limits: {active_series: 5}, ha: {}, relabel: [` + rule + `]}`
		lost   = "fields of a newer release are removed with the section or rule that contains them: "
	)
	apply := func(file string, flags ...string) []string {
		return append([]string{"tenant", "apply", "-f", yamlFile(t, file)}, flags...)
	}
	for name, c := range map[string]struct {
		args           []string
		change, output string
	}{
		"apply without a difference": {args: apply(sameA), output: "0 changed, 0 deleted, 1 unchanged"},
		"apply with --prune":         {args: apply(sameA, "--prune"), change: `DELETE /api/v1/tenants/b "8" `},
		"apply with omitted sections and a moved rule": {
			args:   apply(`{id: a, ha: {}, relabel: [` + other + `,` + rule + `]}`),
			change: putA + `"limits":{"new":{"x":[1]}},"new":9007199254740993,"relabel":[` + other + `,` + kept + `],` + rest,
		},
		"apply that removes ha and a rule": {
			args: apply(`{id: a}`), output: "tenant a: " + lost + "ha.new, relabel[0].new",
			change: `PUT /api/v1/tenants/a "7" {"limits":{"new":{"x":[1]}},"new":9007199254740993,` + rest,
		},
		"apply over a new value": {
			args: apply(`{id: b}`), output: "shards adaptive -> default", change: `PUT /api/v1/tenants/b "8" {"new":{"x":1},"state":"active"}`,
		},
		"tenant set": {
			args:   []string{"tenant", "set", "a", "--retention", "30d"},
			change: putA + limits + `"relabel":[` + kept + `],"retention":"30d",` + rest,
		},
		"tenant set --relabel": {
			args:   []string{"tenant", "set", "a", "--relabel", `[` + rule + `,` + rule + `]`},
			change: putA + limits + `"relabel":[` + kept + `,` + rule + `],"retention":"20d",` + rest,
		},
		"tenant create --if-not-exists": {
			args: []string{"tenant", "create", "a", "--if-not-exists", "--retention", "20d", "--active-series", "6"}, output: "values of: limits.active_series.",
		},
		"settings set": {
			args:   []string{"settings", "set", `tenant_defaults.limits={"active_series":1}`},
			change: `PUT /api/v1/settings "2" {"default_tenant":"d","new":9007199254740993,"tenant_auth":"token","tenant_defaults":{"limits":{"active_series":1,"new":2},"new":1}}`,
		},
		"settings set that resets a new field and a section": {
			args: []string{"settings", "set", "new=null", "tenant_defaults.limits=null"}, output: lost + "tenant_defaults.limits.new",
			change: `PUT /api/v1/settings "2" {"default_tenant":"d","new":null,"tenant_auth":"token","tenant_defaults":{"limits":null,"new":1}}`,
		},
		"ring set": {
			args:   []string{"ring", "set", "default", "--write-quorum", "one"},
			change: `PUT /api/v1/rings/default "3" {"name":"default","new":9007199254740993,"nodes":[],"replication_factor":3,"slots":64,"tenants":[],"write_quorum":"one"}`,
		},
		"ring import": {
			args: []string{"ring", "import", "--replication-factor", "1", "-f", yamlFile(t, `[{"hashring":"default","endpoints":["n1"]}]`)},
			change: `POST /api/v1/rings  {"rings":[{"name":"default","new":9007199254740993,"nodes":null,"replication_factor":1,"slots":64,` +
				`"tenants":null,"version":3,"write_quorum":"all"}],"source":"hashrings.json"}`,
		},
	} {
		t.Run(name, func(t *testing.T) {
			code, output, changes := onNewerServer(t, c.args...)
			require.Zero(t, code, output)
			require.Equal(t, c.change, strings.Join(changes, "\n"))
			require.Contains(t, output, c.output)
			require.Equal(t, strings.Contains(c.output, lost), strings.Contains(output, lost), output)
		})
	}
}

func TestFilesCannotHaveTheFieldsOfANewerServer(t *testing.T) {
	for file, want := range map[string]string{
		`{id: a, new: 1}`:              `unknown field "new"`,
		`{id: a, limits: {new: 1}}`:    `unknown field "limits.new"`,
		`{id: a, relabel: [{new: y}]}`: `unknown field "relabel.new"`,
		`{id: b, shards: adaptive}`:    `line 1: shards`,
	} {
		code, output, changes := onNewerServer(t, "tenant", "apply", "-f", yamlFile(t, file))
		require.Equal(t, exitUsage, code, output)
		require.Contains(t, output, want)
		require.Empty(t, changes)
	}
}
