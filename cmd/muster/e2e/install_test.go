package e2e

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/golang/snappy"
	commonconfig "github.com/prometheus/common/config"
	"github.com/prometheus/prometheus/config"
	"github.com/stretchr/testify/require"
	urfave "github.com/urfave/cli/v2"
	"go.yaml.in/yaml/v3"

	"github.com/muster-metrics/muster/cluster/network"
	"github.com/muster-metrics/muster/cmd/muster/cli"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// docStep matches a documented command that the reader runs on a node: `n1$ muster …`.
var docStep = regexp.MustCompile(`(?m)^    n(\d)\$ muster (.+?)(?: {2,}#.*)?$`)

// joinLine matches a join command in the output of `cluster init`.
var joinLine = regexp.MustCompile(`(?m)^  muster (cluster join .+)$`)

// follow runs the muster commands shown in a documentation page. To join nodes it uses the commands
// that `cluster init` printed. Output files are written to dir.
func (b *bed) follow(dir, text string) {
	b.t.Helper()
	var joins []string
	for _, m := range docStep.FindAllStringSubmatch(text, -1) {
		i := int(m[1][0] - '1')
		command, file, _ := strings.Cut(m[2], " > ")
		if b.nodes[i].node == nil {
			b.start(i)
		}
		if strings.HasPrefix(command, "server") {
			continue
		}
		if strings.HasPrefix(command, "cluster join --token") {
			require.NotEmpty(b.t, joins, "%s: `cluster init` has printed too few lines", command)
			command, joins = joins[0], joins[1:]
		}
		words := wordsOf(strings.ReplaceAll(command, "10.0.0.1:19391", b.nodes[0].cfg.Peer))
		for k, word := range words {
			path := filepath.Join(dir, word)
			if strings.HasSuffix(word, ".token") {
				words[k] = path
			}
		}
		out := b.cli(i, words...)
		if strings.HasPrefix(command, "cluster init") {
			for _, line := range joinLine.FindAllStringSubmatch(out, -1) {
				joins = append(joins, line[1])
			}
		}
		if file != "" {
			require.NoError(b.t, os.WriteFile(filepath.Join(dir, file), []byte(out), 0o600))
		}
	}
}

func readDoc(t *testing.T, path string) string {
	t.Helper()
	return readText(t, filepath.Join("..", "..", "..", path))
}

// TestInstallDocumentRuns runs the commands that create a cluster, and uses the example files the way
// their intended programs would.
func TestInstallDocumentRuns(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		dir, b := t.TempDir(), emptyBed(t, 4)
		newCluster, _, _ := strings.Cut(readDoc(t, threeMachinesPage), "## Grow")
		b.follow(dir, newCluster+readDoc(t, "docs/automate.md"))
		door := b.nodes[0].cfg.Write
		here := func(file string) string {
			return strings.ReplaceAll(readDoc(t, "docs/examples/"+file), "10.0.0.1:19291", door)
		}

		require.NoError(t, os.WriteFile(filepath.Join(dir, "prometheus.yml"), []byte(here("prometheus.yml")), 0o600))
		conf, err := config.LoadFile(filepath.Join(dir, "prometheus.yml"), false, testLog(t, 0))
		require.NoError(t, err)
		write := conf.RemoteWriteConfigs[0]
		sender, err := commonconfig.NewClientFromConfig(write.HTTPClientConfig, "test", commonconfig.WithDialContextFunc(network.Dial))
		require.NoError(t, err)
		defer sender.CloseIdleConnections()
		raw := snappy.Encode(nil, body(batch("up", 3, time.Now().UnixMilli())...))
		testkit.Eventually(b.t, "the samples are stored", func() error {
			return succeeds(sender.Post(write.URL.String(), "application/x-protobuf", strings.NewReader(string(raw))))
		})
		require.Equal(t, map[string]float64{"{}": 3}, b.query(0, "-t", "team-a", "count(up)"))

		var grafana struct {
			Datasources []struct {
				Type, URL      string
				JSONData       map[string]string `yaml:"jsonData"`
				SecureJSONData map[string]string `yaml:"secureJsonData"`
			}
		}
		token := strings.TrimSpace(readText(t, filepath.Join(dir, "team-a.token")))
		text := strings.ReplaceAll(here("grafana.yml"), "${MUSTER_TOKEN}", token)
		require.NoError(t, yaml.Unmarshal([]byte(text), &grafana))
		source := grafana.Datasources[0]
		require.Equal(t, "prometheus", source.Type)
		require.Equal(t, "true", source.JSONData["tlsAuthWithCACert"])
		caFile := matchIn(t, source.SecureJSONData["tlsCACert"], `^\$__file\{/etc/grafana/(.+)\}$`)
		verified := commonconfig.TLSConfig{CAFile: filepath.Join(dir, caFile), ServerName: source.JSONData["serverName"]}
		reader, err := commonconfig.NewClientFromConfig(commonconfig.HTTPClientConfig{TLSConfig: verified}, "test", commonconfig.WithDialContextFunc(network.Dial))
		require.NoError(t, err)
		defer reader.CloseIdleConnections()
		testkit.Eventually(b.t, "Grafana gets an answer", func() error {
			ask, err := http.NewRequest(source.JSONData["httpMethod"], source.URL+"/api/v1/query", strings.NewReader(url.Values{"query": {"count(up)"}}.Encode()))
			require.NoError(t, err)
			ask.Header.Set("Content-Type", "application/x-www-form-urlencoded")
			ask.Header.Set(source.JSONData["httpHeaderName1"], source.SecureJSONData["httpHeaderValue1"])
			return succeeds(reader.Do(ask))
		})
	})
}

// succeeds returns an error unless the response status is 2xx.
func succeeds(answer *http.Response, err error) error {
	if err != nil {
		return err
	}
	defer answer.Body.Close()
	text, _ := io.ReadAll(answer.Body)
	if answer.StatusCode/100 != 2 {
		return fmt.Errorf("%s: %s", answer.Status, text)
	}
	return nil
}

// TestREADMERuns follows the README's steps for three machines.
func TestREADMERuns(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := emptyBed(t, 3)
		b.follow(t.TempDir(), sectionOf(t, "README.md", "A cluster on three machines"))
		require.Len(t, b.nodes[0].node.Cluster.State().Members(), 3)
	})
}

// TestInstallDocumentNamesWhatExists checks the environment variables, ports and other names in
// the pages on installation that their commands do not exercise.
func TestInstallDocumentNamesWhatExists(t *testing.T) {
	text := ""
	for page := range strings.FieldsSeq("install one-machine three-machines checklist automate secure own-certificate long-term-storage") {
		text += readDoc(t, "docs/"+page+".md")
	}
	var ports []string
	known := map[string]bool{}
	for _, f := range append(cli.Commands().Command("server").Flags, cli.Commands().Flags...) {
		for _, variable := range f.(urfave.DocGenerationFlag).GetEnvVars() {
			known[variable] = true
		}
	}
	for _, name := range regexp.MustCompile(`\bMUSTER_[A-Z_]+\b`).FindAllString(text, -1) {
		require.True(t, known[name], "%s sets no flag of the server", name)
	}
	require.NotRegexp(t, `(?m)^[A-Z_0-9]+=.* #`, text, "systemd would take a comment behind a value as a part of it")
	for _, row := range regexp.MustCompile(`(?m)^\| (\d+) \|`).FindAllStringSubmatch(text, -1) {
		ports = append(ports, row[1])
	}
	require.ElementsMatch(t, []string{"19291", "19391", "10902", "10901"}, ports)
	require.True(t, json.Valid([]byte(readDoc(t, "docs/examples/s3-policy.json"))))
}

// TestTheScriptsForNewMachinesSetWhatExists checks that the cloud-init and Ansible examples use
// only existing settings. It does not run the examples.
func TestTheScriptsForNewMachinesSetWhatExists(t *testing.T) {
	known := map[string]bool{}
	for _, f := range cli.Commands().Command("server").Flags {
		for _, variable := range f.(urfave.DocGenerationFlag).GetEnvVars() {
			known[variable] = true
		}
	}
	for _, file := range []string{"cloud-init.yml", "ansible.yml"} {
		text := readDoc(t, "docs/examples/"+file)
		var parsed any
		require.NoError(t, yaml.Unmarshal([]byte(text), &parsed), file)
		settings := regexp.MustCompile(`(?m)^ +(MUSTER_[A-Z_]+)=`).FindAllStringSubmatch(text, -1)
		require.Len(t, settings, 3, file)
		for _, s := range settings {
			require.True(t, known[s[1]], "%s: %s sets no flag of the server", file, s[1])
		}
	}
}
