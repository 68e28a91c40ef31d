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
		`"rules":{"new":"5m"},"ha":{"enabled":true,"new":true},"relabel":[{"regex":"x","action":"labeldrop","new":"y"}],` +
		`"series_retention":[{"match":"","keep":"1d","new":1}]}`
	newerTenantB  = `{"id":"b","state":"active","version":8,"shards":"adaptive","new":{"x":1}}`
	newerRing     = `{"name":"default","tenants":[],"nodes":[],"replication_factor":3,"write_quorum":"all","slots":64,"version":3,"new":9007199254740993}`
	newerSettings = `{"default_tenant":"d","tenant_auth":"token","version":2,"new":9007199254740993,"tenant_defaults":{"new":1,"limits":{"rules":9,"new":2}}}`
)

// onNewerServer runs a command against a mock of a newer release. It returns the exit code, the
// output, and each change as its method, path, If-Match header and body.
func onNewerServer(t *testing.T, args ...string) (code int, output string, changes []string) {
	t.Helper()
	objects := map[string]string{
		tenantsPath: `{"tenants":[` + newerTenantA + `,` + newerTenantB + `,{"id":"c","state":"active","version":9}]}`, tenantPath("a"): newerTenantA,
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

func TestCommandsThatCouldEraseTheFieldsOfANewerServerFail(t *testing.T) {
	const ofTenant = "ha.new, limits.new, new, relabel[0].new, rules.new, series_retention[0].new"
	for name, c := range map[string]struct {
		args   []string
		fields string
	}{
		"tenant apply": {[]string{"tenant", "apply", "--prune", "-f", yamlFile(t, `[{id: c, retention: 1d}, {id: a}]`)}, ofTenant},
		"a dry run":    {[]string{"tenant", "apply", "--dry-run", "-f", yamlFile(t, `{id: b}`)}, "new"},
		"tenant set":   {[]string{"tenant", "set", "a", "--retention", "30d"}, ofTenant},
		"settings set": {[]string{"settings", "set", "default_tenant=e"}, "new, tenant_defaults.limits.new, tenant_defaults.new"},
	} {
		t.Run(name, func(t *testing.T) {
			code, output, changes := onNewerServer(t, c.args...)
			require.Equal(t, exitFailed, code, output)
			require.Contains(t, output, "("+c.fields+"): upgrade the muster command")
			require.Empty(t, changes)
		})
	}
}

func TestOtherCommandsWorkWithANewerServer(t *testing.T) {
	for name, c := range map[string]struct {
		args           []string
		change, output string
	}{
		"apply without the tenants that have new fields": {args: []string{"tenant", "apply", "-f", yamlFile(t, `{id: c}`)}, output: "1 unchanged"},
		"tenant create --if-not-exists": {
			args: []string{"tenant", "create", "a", "--if-not-exists", "--retention", "20d", "--active-series", "6"}, output: "values of: limits.active_series.",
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
