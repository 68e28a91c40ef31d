package cli

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/relabel"
	"github.com/stretchr/testify/require"
	"go.yaml.in/yaml/v3"

	"github.com/muster-metrics/muster/cmd/muster/server"
	"github.com/muster-metrics/muster/ship"
)

// thanosBed is a cluster whose bucket has three copies of an old sample of team-a and of team-b.
type thanosBed struct {
	*bed
	bucket string
	at     time.Time // of the samples
}

// sectionOf returns the text below a heading, up to the next one.
func sectionOf(t *testing.T, page, heading string) string {
	t.Helper()
	return matchIn(t, readDoc(t, page)+"\n## ", `(?s)# `+heading+`\n(.*?)\n##+ `)
}

// commandsIn returns the indented lines of a text.
func commandsIn(text string) (commands []string) {
	text = strings.ReplaceAll(fencedBlock.ReplaceAllString(text, ""), "\\\n", " ")
	for _, m := range regexp.MustCompile(`(?m)^    (\S.*)$`).FindAllStringSubmatch(text, -1) {
		commands = append(commands, m[1])
	}
	return commands
}

// TestThanosAsTheManualRunsIt runs the manual's commands with a thanos on the PATH. Without one it
// checks that their settings fit the labels of the blocks.
func TestThanosAsTheManualRunsIt(t *testing.T) {
	t.Parallel()
	b := thanosBed{bucket: t.TempDir(), at: time.Now().Add(-72 * time.Hour).Truncate(time.Second)}
	conf := fmt.Sprintf("{type: FILESYSTEM, config: {directory: %q}}", b.bucket)
	b.bed = slottedBed(t, 3, 3, fewSlots, func(c *server.Config) { c.Bucket = []byte(conf) })
	b.save("bucket.yaml", conf)
	for _, tenant := range []string{"team-a", "team-b"} {
		b.cli(0, "tenant", "create", tenant, "--out-of-order-window", "4d")
		b.write(0, tenant, batch("m", 1, b.at.UnixMilli())...)
		b.eventually("all replicas have the sample", func() error { return b.placed(tenant, 1) })
		b.cutAndShip(tenant)
	}
	require.Len(t, b.blockLabels(), 6)

	compact := commandsIn(sectionOf(t, "docs/operate.md", "Blocks and the bucket"))
	require.Len(t, compact, 1)
	replica := matchIn(t, compact[0], `--deduplication.replica-label=(\w+)`)
	require.Contains(t, readDoc(t, "docs/move-from-thanos.md"), "--deduplication.replica-label="+replica)
	oneTenant := sectionOf(t, "docs/query.md", "A Querier for one tenant")
	selector := fencedBlock.FindStringSubmatch(oneTenant)[2]
	b.save(matchIn(t, oneTenant, `--selector.relabel-config-file (\S+)`), selector)
	var rules []*relabel.Config
	require.NoError(t, yaml.Unmarshal([]byte(selector), &rules))
	for _, rule := range rules {
		require.NoError(t, rule.Validate(model.UTF8Validation))
	}
	for _, of := range b.blockLabels() {
		require.Equal(t, of.Get("tenant_id") == "team-a", relabel.ProcessBuilder(labels.NewBuilder(of), rules...), "the Store Gateway loads %v", of)
		require.Equal(t, labels.FromStrings("tenant_id", of.Get("tenant_id")), labels.NewBuilder(of).Del(replica).Labels(), "the Compactor merges equal labels")
	}
	if _, err := exec.LookPath("thanos"); err != nil {
		t.Log("SKIP: no thanos on the PATH; its commands are not run")
		return
	}

	b.shows(b.run(commandsIn(sectionOf(t, "docs/query.md", "Thanos Querier"))), "team-a", "team-b")
	for i, n := range b.nodes {
		b.stop(i)
		n.cfg.StoreTLS.Mode = "on"
		b.start(i)
	}
	b.settle()
	b.shows(b.run(commandsIn(oneTenant)), "team-a")

	b.run([]string{compact[0] + " --consistency-delay=0s"}) // the blocks are not half an hour old yet
	b.eventually("the bucket has one copy of each sample", func() error {
		if left := b.blockLabels(); len(left) != 2 {
			return fmt.Errorf("blocks: %v", left)
		}
		return nil
	})
}

// blockLabels returns the external labels of the blocks that are not marked for deletion.
func (b thanosBed) blockLabels() (all []labels.Labels) {
	files, err := filepath.Glob(filepath.Join(b.bucket, "*", "meta.json"))
	require.NoError(b.t, err)
	for _, file := range files {
		var meta ship.Meta
		text, _ := os.ReadFile(file)
		if _, err := os.Stat(filepath.Join(filepath.Dir(file), "deletion-mark.json")); err != nil && json.Unmarshal(text, &meta) == nil {
			all = append(all, labels.FromMap(meta.Thanos.Labels))
		}
	}
	return all
}

// run runs commands in the bed's folder, with the addresses of this test. Thanos' components go on
// until the test ends. It returns the address of the last one.
func (b thanosBed) run(commands []string) (api string) {
	t := b.t
	gateway := freeAddress(t, "127.0.0.1")
	addresses := []string{"store:10901", gateway, "127.0.0.1:10905", gateway, "127.0.0.1:10906", freeAddress(t, b.net+".3")}
	for _, n := range b.nodes {
		addresses = append(addresses, n.cfg.Name+":10901", n.cfg.GRPC)
	}
	for _, command := range commands {
		command = strings.NewReplacer(addresses...).Replace(command)
		words := shellWords(command)
		switch words[0] {
		case "muster":
			b.cli(0, append(words[1:], "--out", b.dir)...)
		case "thanos":
			api = freeAddress(t, b.net+".1")
			if !strings.Contains(command, "--http-address") {
				words = append(words, "--http-address", api)
			}
			switch {
			case words[1] == "query":
				words = append(words, "--grpc-address", freeAddress(t, b.net+".2"))
			case words[1] == "store" && !strings.Contains(command, "--grpc-address"):
				words = append(words, "--grpc-address", gateway)
			}
			b.startThanos(words[1:])
		default:
			cmd := exec.Command("bash", "-ec", command)
			cmd.Dir = b.dir
			out, err := cmd.CombinedOutput()
			require.NoError(t, err, "%s: %s", command, out)
		}
	}
	return api
}

func (b thanosBed) startThanos(args []string) {
	if args[0] != "query" {
		args = append(args, "--data-dir", b.t.TempDir())
	}
	var log strings.Builder
	cmd := exec.CommandContext(b.t.Context(), "thanos", args...)
	cmd.Dir, cmd.Stderr = b.dir, &log
	require.NoError(b.t, cmd.Start())
	b.t.Cleanup(func() {
		_ = cmd.Wait()
		if b.t.Failed() {
			b.t.Logf("thanos %v:\n%s", args, log.String())
		}
	})
}

// shows waits until a Querier reads the three nodes and the Store Gateway, and compares the tenants
// of its answer.
func (b thanosBed) shows(api string, want ...string) {
	ask := func(path string, into any) error {
		resp, err := http.Get("http://" + api + "/api/v1/" + path)
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		return json.NewDecoder(resp.Body).Decode(into)
	}
	b.eventually("the Querier reads all endpoints", func() error {
		var stores struct {
			Data map[string][]struct{ LabelSets []any }
		}
		err, reading := ask("stores", &stores), 0
		for _, kind := range stores.Data {
			for _, store := range kind {
				reading += min(len(store.LabelSets), 1)
			}
		}
		if reading != len(b.nodes)+1 {
			return fmt.Errorf("%+v: %w", stores, err)
		}
		return nil
	})
	var answer struct {
		Data struct {
			Result []struct{ Metric map[string]string }
		}
		Warnings []string
	}
	require.NoError(b.t, ask("query?"+url.Values{"query": {"m"}, "time": {fmt.Sprint(b.at.Unix())}}.Encode(), &answer))
	require.Empty(b.t, answer.Warnings)
	var got []string
	for _, series := range answer.Data.Result {
		got = append(got, series.Metric["tenant_id"])
	}
	slices.Sort(got)
	require.Equal(b.t, want, got)
}
