package rollout

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
)

// documented lists CLI commands from the documentation of the last release, including
// invalid uses. Together they leave the cluster unchanged. DIR stands for a temporary directory,
// and MADE for the ID of the last created token.
var documented = []string{
	"health", "health --ready", "cluster blocks", "cluster queries", "cluster forget-founder --dry-run",
	"tenant create doc-u --if-not-exists --retention 30d", "tenant create doc-u --if-not-exists --retention 30d",
	"tenant usage", "tenant usage doc-u", "tenant relabel doc-u up",
	"tenant delete doc-u", "tenant list --deleted", "tenant undelete doc-u --dry-run", "tenant undelete doc-u", "tenant delete doc-u --now",
	"ring create doc-u --tenants doc-u --if-not-exists", "ring create doc-u --tenants doc-u --if-not-exists", "ring delete doc-u",
	"token create --role node --ttl 1h --uses 3", "token revoke MADE",
	"tenant create doc-p --ha --ha-failover 20s --experimental-functions", "tenant show doc-p", "tenant usage doc-p", "tenant delete doc-p --now",
	"cluster verify --compare 1h",
	"tenant create doc-s --shards 2 --bucket-retention 1y", "tenant show doc-s", "tenant ring doc-s", "tenant set doc-s --shards 3",
	"tenant set doc-s --retention 1d --now", "tenant token create doc-s --access read", "tenant token revoke doc-s MADE", "tenant delete doc-s --now",
	"cluster accept-loss --dry-run",
	"tenant create doc-d --durability fsync", "tenant show doc-d", "tenant set doc-d --durability default",
	"series delete --tenant team-a kept --dry-run", "series delete --tenant doc-d up", "series deletions --tenant doc-d",
	"series undelete --tenant doc-d 1", "series forget --tenant doc-d 1", "bucket import --tenant doc-d DIR --dry-run",
	"tenant delete doc-d --now",
	"tenant create doc-r", "rules list", "rules list --tenant doc-r",
	"rules apply --tenant doc-r DIR/rules.yaml --dry-run", "rules apply --tenant doc-r DIR/rules.yaml", "rules apply --tenant doc-r DIR/tenants.yaml",
	"rules show --tenant doc-r rules", "rules show --tenant doc-r nosuch", "rules delete --tenant doc-r rules",
	"bucket imports", "bucket undo-import --tenant doc-r 1", "settings set history=read --dry-run",
	"tenant delete doc-r --now",
	"tenant create doc-t --max-sample-wait 5m", "tenant show doc-t",
	"tenant token create doc-t --also team-a", "tenant token list doc-t", "tenant token revoke doc-t MADE", "tenant token create doc-t --also nobody",
	"bucket take-over --dry-run", "settings set query_cache=false --dry-run",
	"tenant delete doc-t --now",
	"tenant create doc-k", "tenant set doc-k --series-retention DIR/keep.yaml --dry-run", "tenant set doc-k --series-retention DIR/keep.yaml",
	"tenant set doc-k --series-retention DIR/rules.yaml", "tenant show doc-k", "tenant metrics doc-k", "tenant metrics doc-k --unused 30d",
	"tenant token create doc-k --name sender", "tenant token rotate doc-k sender", "tenant token rotate doc-k nobody",
	"tenant token list doc-k", "tenant token revoke doc-k MADE --dry-run",
	"tenant export team-a DIR/export --start now-2h", "rules apply --tenant doc-k DIR/rules.yaml",
	"rules backfill --tenant doc-k --start now-10m --end now-5m --dry-run", "rules backfill --tenant doc-k",
	"bucket losses", "bucket withdraw-loss 01ARZ3NDEKTSV4RRFFQ69G5FAV --dry-run", "settings set keep_split_label=true --dry-run",
	"snapshot save DIR/k.snapshot", "snapshot restore DIR/k.snapshot --keep-tokens --dry-run",
	"tenant delete doc-k --now",
	"tenant create doc-n", "tenant token create doc-n --name sender", "tenant token revoke doc-n sender",
	"tenant export team-a DIR/daily --start now-2h --max-block-duration 24h",
	"settings set tenant_defaults.rules.query_offset=1m --dry-run",
	"tenant delete doc-n --now",
	"version",
	"cluster status", "cluster members", "cluster verify", "cluster events",
	"cluster remove nobody", "cluster drain nobody", "cluster undrain nobody",
	"settings show", "settings set maintenance=true --dry-run", "settings set move_series_per_second=5000 --dry-run", "settings set colour=red",
	"tenant create doc-a --retention 30d --active-series 100000", "tenant create doc-a", "tenant create a/b", "tenant show doc-a", "tenant show doc-b",
	"tenant set doc-a --retention 15d --state suspended", "tenant set doc-a --state active --if-version 1", "tenant set doc-a --retention long",
	"tenant token create doc-a --ttl 30d", "tenant token list doc-a", "tenant token revoke doc-a nobody", "tenant token revoke doc-a MADE",
	"tenant list", "tenant ring doc-a", "tenant apply -f DIR/tenants.yaml --dry-run", "tenant apply -f DIR/tenants.yaml --prune --dry-run",
	"ring create doc --tenants doc-a,doc-* --nodes n1,n2 --replication-factor 2 --slots 64", "ring create doc", "ring list", "ring show doc",
	"ring set doc --write-quorum all", "ring plan --weight n2=200", "ring plan nosuch", "ring rebalance doc --dry-run",
	"tenant set doc-a --ring default --dry-run", "ring import -f DIR/hashrings.json --replication-factor 1 --node receive-0.receive:10901=n1 --dry-run",
	"ring simulate --nodes 6 --zones 3 --series 10k --slots 256 --add 1 --fail 1",
	"token create --role viewer --ttl 30d", "token create --role king", "token list", "token revoke nobody", "token revoke MADE",
	"cert show", "cert issue --role reader thanos --out DIR/thanos", "cert revoke 0", "cert renew --dry-run",
	"snapshot save DIR/b.snapshot", "snapshot save DIR/b.snapshot", "snapshot inspect DIR/b.snapshot", "snapshot restore DIR/b.snapshot --dry-run",
	// An upgrade may take longer than PromQL's lookback of five minutes.
	"query -t team-a count(last_over_time(kept[2h]))", "query --all-tenants count(last_over_time(kept[2h]))by(tenant_id)",
	"query -t team-a kept[", "query kept",
	"ring delete doc", "tenant delete doc-a", "tenant delete doc-a",
	"cluster bogus", "completion ksh",
}

const ruleFile = "groups: [{name: upgrade, interval: 5s, rules: [{record: 'kept:count', expr: 'count(kept)'}]}]\n"

// transientFields matches the output fields that are present only if there is something to report.
var transientFields = regexp.MustCompile(`\.(problems|warnings|next|ready|not_ready_reason|clock_offset_ms|diverged|leaving|repair|move|drain|removal|rotation|open_epochs|closed|local|spoken_version|raft\w*)\b`)

// Exit codes that depend on the cluster's momentary state.
const (
	unhealthy = 3
	noLeader  = 6
)

const hashringsFile = `[{"hashring": "hard", "tenants": ["doc-h"], "endpoints": ["receive-0.receive:10901"]}]`

// runDocumented runs the commands that the last release documents and returns their results.
func runDocumented(ctx context.Context, cli CLI, dir string) ([]Answer, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	files := map[string]string{"tenants.yaml": tenantsFile, "hashrings.json": hashringsFile, "rules.yaml": ruleFile, "keep.yaml": seriesRetentionFile}
	for name, text := range files {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			return nil, err
		}
	}
	var all []Answer
	var made struct{ ID string }
	for _, line := range documented {
		words := strings.Fields(strings.NewReplacer("DIR", dir, "MADE", made.ID).Replace(line))
		words = append(words, "-o", "json")
		a, err := cli.ask(ctx, words)
		for since := time.Now(); a.Code == noLeader && time.Since(since) < retryTimeout; {
			a, err = cli.ask(ctx, words)
		}
		if err != nil {
			return nil, err
		}
		if a.Code == unhealthy { // On a busy machine, the cluster may be briefly unhealthy.
			a.Code = 0
		}
		if strings.Contains(line, "token create") && a.Code == 0 {
			if err := json.Unmarshal(a.Data, &made); err != nil {
				return nil, fmt.Errorf("muster %s: %w", line, err)
			}
		}
		a.Args = strings.Fields(line)
		all = append(all, a)
	}
	return all, nil
}

// awaitStatusFields waits until the status has all fields that it had before the upgrade. For example, it describes
// compaction only after a restarted node has reported that it is ready to compact.
func awaitStatusFields(ctx context.Context, cli CLI, before []Answer) error {
	i := slices.IndexFunc(before, func(a Answer) bool { return slices.Equal(a.Args, []string{"cluster", "status"}) })
	return fleet.AwaitWithin(ctx, 3*time.Minute, time.Second, func(ctx context.Context) error {
		now, err := cli.ask(ctx, []string{"cluster", "status", "-o", "json"})
		if err != nil {
			return err
		}
		if now.Code == unhealthy {
			now.Code = 0
		}
		if findings := compareAnswers(before[i:i+1], []Answer{now}); len(findings) > 0 {
			return errors.New(findings[0])
		}
		return nil
	})
}

// compareAnswers lists the commands whose exit code has changed or whose output has lost fields.
// New fields are allowed.
func compareAnswers(was, is []Answer) (findings []string) {
	for i, a := range was {
		line := "muster " + strings.Join(a.Args, " ")
		if is[i].Code != a.Code {
			findings = append(findings, fmt.Sprintf("%s: exit %d, was %d: %s", line, is[i].Code, a.Code, is[i].Data))
			continue
		}
		has, want := namesOf(is[i].Data), namesOf(a.Data)
		lost := slices.DeleteFunc(want, func(field string) bool { return slices.Contains(has, field) || transientFields.MatchString(field) })
		if len(lost) > 0 {
			findings = append(findings, fmt.Sprintf("%s: the output no longer has %s", line, strings.Join(lost, ", ")))
		}
	}
	return findings
}

var index = regexp.MustCompile(`\[\d+\]`)

// namesOf returns the sorted field paths of a JSON document, without array indexes.
func namesOf(data json.RawMessage) (names []string) {
	fields, _ := fieldsOf(data) // Ignore the error, because some commands print nothing.
	for field := range fields {
		if !strings.HasSuffix(field, "]") { // Skip the paths of array elements, because their number may vary.
			names = append(names, index.ReplaceAllString(field, "[]"))
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}
