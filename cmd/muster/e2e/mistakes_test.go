package e2e

import (
	"slices"
	"strings"

	urfave "github.com/urfave/cli/v2"

	"github.com/muster-metrics/muster/cmd/muster/cli"
)

// A mistake lists the ways to misuse one command. Most fields hold the arguments that follow the
// command's name, with alternatives separated by |. DIR stands for the test's temporary directory.
type mistake struct {
	verb string
	// good holds the arguments of a valid command line.
	good string
	// role is the lowest role that may run the command; "" if the command contacts no server.
	role string
	// notFound holds arguments that name an object that does not exist.
	notFound string
	// conflict holds arguments that conflict with the cluster's state, such as the name
	// of an existing object.
	conflict string
	// refused holds arguments that the command line parser accepts but the cluster
	// refuses.
	refused string
	// usage holds invalid arguments in addition to the arguments that usageLines derives from the
	// command's flags.
	usage string
	// withoutLeader is the reason why the command works without a leader; "" if it needs a leader.
	withoutLeader string
	// withoutCluster is the reason why the command works before a cluster exists; "" if it needs a
	// cluster.
	withoutCluster string
}

const (
	meantForIt = "it is for this case"
	reads      = "samples are read without a leader"
	answer     = "the members answer for themselves"
	already    = "this node is a member already"
)

// mistakes lists failing command lines for every command that contacts a server, in the
// order of --help.
var mistakes = []mistake{
	{verb: "cluster init", role: "admin", conflict: " ", refused: "--replication-factor 0|--slots 12|--tenant-auth magic|--tenant-label 9x", withoutLeader: already, withoutCluster: meantForIt},
	{verb: "cluster join", good: "n1:1 --token x", role: "admin", conflict: "n1:1 --token JOIN", refused: "n1:1 --token x", usage: "n1:1|n1:1 --join-token-file DIR/nosuch", withoutLeader: already, withoutCluster: meantForIt},
	{verb: "cluster status", role: "viewer", withoutLeader: meantForIt},
	{verb: "cluster members", role: "viewer"},
	{verb: "cluster events", role: "viewer", refused: "--since yesterday|--since -1h"},
	{verb: "cluster blocks", role: "viewer", withoutLeader: answer},
	{verb: "cluster verify", role: "viewer", refused: "--compare long|--compare 0s", withoutLeader: meantForIt},
	{verb: "cluster queries", role: "viewer", notFound: "--cancel n1-0", refused: "--cancel nothing", withoutLeader: answer},
	{verb: "cluster recover", good: "--plan", role: "admin", conflict: "--as-sole-voter --confirm test", usage: " |--as-sole-voter|--plan --as-sole-voter", withoutLeader: meantForIt},
	{verb: "cluster forget-founder", role: "admin", notFound: " ", withoutLeader: already, withoutCluster: meantForIt},
	{verb: "cluster drain", good: "n1", role: "operator", notFound: "n9", conflict: "n1"},
	{verb: "cluster undrain", good: "n1", role: "operator", notFound: "n9"},
	{verb: "cluster remove", good: "n1", role: "operator", notFound: "n9", conflict: "n1|n1 --force", usage: "n1 --force --cancel"},
	{verb: "cluster accept-loss", role: "operator"},
	{verb: "cluster set", good: "n1 --zone b", role: "operator", notFound: "n9 --zone b", refused: "n1 --weight 0|n1 --zone '" + strings.Repeat("z", 300) + "'", usage: "n1"},
	{verb: "cluster transfer-leader", role: "operator", notFound: "n9", conflict: " "},
	{verb: "bucket import", good: "--tenant team-a DIR", role: "admin", notFound: "--tenant nosuch DIR", conflict: "--tenant team-a DIR", refused: "--tenant team-a --label __name__=x DIR", usage: "DIR|--tenant team-a --label site DIR"},
	{verb: "bucket imports", role: "admin", notFound: "--tenant nosuch", conflict: " ", refused: "--tenant a/b"},
	{verb: "bucket undo-import", good: "--tenant team-a 1", role: "admin", notFound: "--tenant nosuch 1", conflict: "--tenant team-a 1", refused: "--tenant team-a last", usage: "1"},
	{verb: "bucket erase", good: "--objstore.config x", role: "admin", notFound: "--objstore.config x --tenant nosuch", conflict: "--objstore.config x", refused: "--objstore.config-file DIR/nosuch", usage: " |--objstore.config a --objstore.config-file b"},
	{verb: "bucket take-over", role: "admin", conflict: " "},
	{verb: "bucket losses", role: "admin", conflict: " "},
	{verb: "bucket withdraw-loss", good: "01ARZ3NDEKTSV4RRFFQ69G5FAV", role: "admin", conflict: "01ARZ3NDEKTSV4RRFFQ69G5FAV", refused: "all"},
	{verb: "ring list", role: "viewer"},
	{verb: "ring show", role: "viewer", notFound: "nosuch"},
	{verb: "ring create", good: "new --tenants x --replication-factor 1", role: "operator", conflict: "hard --tenants x|new --tenants team-a --replication-factor 1|new --replication-factor 1", refused: "a/b|new --tenants [a|new --tenants x --nodes n9|new --tenants x --nodes n1|new --tenants x --slots 12|new --tenants x --replication-factor 0|new --tenants x --write-quorum some"},
	{verb: "ring set", good: "hard --write-quorum all", role: "operator", notFound: "nosuch --write-quorum all", refused: "hard --tenants [a|hard --nodes n9|hard --replication-factor 9|hard --write-quorum some", conflict: "hard --tenants ''"},
	{verb: "ring delete", good: "hard", role: "operator", notFound: "nosuch"},
	{verb: "ring plan", role: "viewer", notFound: "nosuch|default --remove n9", refused: "default --remove n1|default --add n1|default --weight n1=0|default --zone n9=b|default --replication-factor 9", usage: "default --weight n1|default --zone n1"},
	{verb: "ring rebalance", role: "operator", notFound: "nosuch|nosuch --cancel", conflict: "--cancel", usage: "--cancel --no-wait"},
	{verb: "ring import", good: "-f DIR/hashrings.json --node 10.0.0.1:19391=n1 --replication-factor 1", role: "operator", refused: "-f DIR/hashrings.json --node 10.0.0.1:19391=n1", usage: " |-f DIR/nosuch|-f DIR/empty.json"},
	{verb: "tenant list", role: "viewer"},
	{verb: "tenant show", good: "team-a", role: "viewer", notFound: "nosuch", refused: "a/b"},
	{verb: "tenant create", good: "new", role: "operator", conflict: "team-a", refused: "a/b|..|new --retention long|new --retention -1|new --state gone|new --active-series -1|new --relabel DIR/norule.yaml", usage: "new --relabel DIR/field.yaml|new --relabel DIR/nosuch"},
	{verb: "tenant set", good: "team-a --retention 5d", role: "operator", notFound: "nosuch --retention 5d|nosuch --ring hard", usage: "team-a --delete-emptied|team-a --ring hard --retention 5d|team-a --relabel DIR/field.yaml", refused: "team-a --retention long|team-a --ring nosuch|team-a --out-of-order-window -1|team-a --state gone|team-a --samples-per-second -5"},
	{verb: "tenant ring", good: "team-a", role: "viewer", notFound: "nosuch"},
	{verb: "tenant usage", role: "viewer", notFound: "nosuch", refused: "--sort size|--limit 0", usage: "team-a --sort refused", withoutLeader: answer},
	{verb: "tenant metrics", good: "team-a", role: "viewer", notFound: "nosuch", refused: "..", usage: "team-a --limit -1", withoutLeader: answer},
	{verb: "tenant export", good: "team-a DIR/export", role: "viewer", notFound: "nosuch DIR/export", refused: "team-a DIR", usage: "team-a DIR/export --match up{|team-a DIR/export --start 5 --end 1", withoutLeader: reads},
	{verb: "tenant relabel", good: "team-a up", role: "viewer", notFound: "nosuch up", refused: "team-a up{|team-a up --relabel DIR/norule.yaml", usage: "team-a|team-a up --relabel DIR/field.yaml", withoutLeader: answer},
	{verb: "tenant delete", good: "team-a", role: "operator", notFound: "nosuch", refused: "team-a --now --replicas ,", usage: "team-a --replicas n1"},
	{verb: "tenant undelete", good: "gone", role: "operator", notFound: "nosuch"},
	{verb: "tenant apply", good: "-f DIR/tenants.yaml", role: "operator", refused: "-f DIR/value.yaml", usage: " |-f DIR/nosuch|-f DIR/empty.yaml --prune|-f DIR/field.yaml|-f DIR/twice.yaml"},
	{verb: "tenant token create", good: "team-a", role: "operator", notFound: "nosuch", refused: "team-a --ttl soon"},
	{verb: "tenant token list", good: "team-a", role: "viewer", notFound: "nosuch"},
	{verb: "tenant token rotate", good: "team-a TOKEN", role: "operator", notFound: "nosuch x|team-a nosuch", usage: "team-a", refused: "team-a TOKEN --ttl soon"},
	{verb: "tenant token revoke", good: "team-a TOKEN", role: "operator", notFound: "nosuch x|team-a nosuch", usage: "team-a"},
	{verb: "series delete", good: "-t team-a m", role: "operator", notFound: "-t nosuch m", refused: `-t team-a m{|-t team-a {job=~".*"}|-t team-a m --start now --end now-1h`, usage: "m|-t team-a m --start ''|-t team-a m --end ''|-t team-a m --start 20261220|-t team-a m --start now --start now-1h|-t team-a m --now false"},
	{verb: "series undelete", good: "-t team-a 1", role: "operator", notFound: "-t team-a 1", refused: "-t team-a m", usage: "1"},
	{verb: "series deletions", role: "viewer", notFound: "-t nosuch", refused: "-t a/b", usage: "-t ''"},
	{verb: "series forget", good: "-t team-a 1", role: "operator", notFound: "-t team-a 1", refused: "-t team-a m", usage: "1"},
	{verb: "rules apply", good: "-t team-a DIR/rules.yaml", role: "operator", notFound: "-t nosuch DIR/rules.yaml|-t team-a DIR/nosuch", refused: "-t team-a DIR/field.yaml|-t team-a ..=DIR/rules.yaml", usage: " |DIR/rules.yaml|-t team-a DIR|-t team-a -|-t team-a DIR/rules.yaml rules=DIR/empty.yaml"},
	{verb: "rules backfill", good: "-t team-a --start now-1d", role: "admin", notFound: "-t nosuch --start now-1d", conflict: "-t team-a --start now-1d", refused: "-t .. --start now-1d", usage: "-t team-a|--start now-1d|-t team-a --start yesterday"},
	{verb: "rules list", role: "viewer", notFound: "-t nosuch", refused: "-t a/b", withoutLeader: answer},
	{verb: "rules show", good: "-t team-a node", role: "viewer", notFound: "-t nosuch node|-t team-a nosuch", refused: "-t a/b node", usage: "node"},
	{verb: "rules delete", good: "-t team-a node", role: "operator", notFound: "-t nosuch node|-t team-a nosuch", refused: "-t team-a ..", usage: "node"},
	{verb: "token create", good: "--role viewer", role: "admin", refused: "--role king|--role viewer --ttl soon", usage: " "},
	{verb: "token list", role: "admin"},
	{verb: "token revoke", good: "TOKEN", role: "admin", notFound: "nosuch"},
	{verb: "cert show", role: "admin"},
	{verb: "cert ca", role: "viewer"},
	{verb: "cert issue", good: "--role reader thanos --out DIR/keys", role: "admin", notFound: "--role reader thanos --tenant nosuch --out DIR/keys", conflict: "--role reader taken --out DIR", refused: "--role node r1 --out DIR/keys|--role reader r2 --ttl soon --out DIR/keys", usage: "thanos|--role reader thanos --out DIR/taken.key/below"},
	{verb: "cert revoke", good: "0", role: "admin", notFound: "nosuch|0"},
	{verb: "cert renew", role: "admin", withoutLeader: "any voter that has the CA's key renews it"},
	{verb: "cert rotate-ca", role: "admin", notFound: "--finish"},
	{verb: "settings show", role: "viewer"},
	{verb: "settings set", good: "max_tenants=500", role: "operator", refused: "colour=red|tenant_label=other|max_tenants=many|max_tenants=-1|tenant_defaults.retention=-1|tenant_auth=magic", usage: "colour|colour.red=1"},
	{verb: "snapshot save", good: "DIR/new.snapshot", role: "admin", conflict: "DIR/a.snapshot", usage: "DIR/no/folder"},
	{verb: "snapshot restore", good: "DIR/a.snapshot", role: "admin", notFound: "DIR/nosuch", conflict: "DIR/foreign.snapshot", refused: "DIR/foreign.snapshot --confirm other", usage: "DIR/field.yaml"},
	{verb: "query", good: "-t team-a up", role: "viewer", refused: "-t team-a up[|-t team-a up --time yesterday|-t team-a up --start 5 --end 1|-t team-a up --start 1 --end 5 --step 0", usage: "up|-t team-a|-t team-a up --end 5|-t team-a up --time 5 --start 5", withoutLeader: reads},
	{verb: "console", role: "viewer", usage: "--listen 0.0.0.0:0|--listen example.org:80|--listen 127.0.0.1", withoutLeader: meantForIt, withoutCluster: "the page says what is missing"},
	{verb: "top", role: "viewer", refused: "--sort size|--limit 1001", usage: "--interval 0s", withoutLeader: answer},
}

// offlineMistakes lists failing command lines for the commands that contact no server or need no
// authentication.
var offlineMistakes = []mistake{
	{verb: "server", usage: "--tsdb.block-duration 1s|--log.level loud|--init --cluster-secret-file f|--bootstrap-expect 3|--join h:1|--join h:1:2|--grpc.tls perhaps|--max-request-bytes much|--memory-budget much|--memory-budget 1MiB|--objstore.config a --objstore.config-file b|--tracing.config a --tracing.config-file b|--tracing.config '{type: ZIPKIN}'|--tracing.config '{type: OTLP, config: {client_type: http}}'|--tracing.config '{type: OTLP, config: {client_type: udp}}'|--tracing.config '{type: OTLP, config: {colour: red}}'"},
	{verb: "ring simulate", usage: "--nodes 0|--slots 12|--weights a"},
	{verb: "snapshot inspect", good: "DIR/a.snapshot", notFound: "DIR/nosuch", usage: "DIR/field.yaml"},
	{verb: "tenant unpack", good: "DIR DIR/plain", notFound: "DIR/nosuch DIR/plain"},
	{verb: "bucket verify", good: "--objstore.config x", notFound: "--objstore.config '{type: FILESYSTEM, config: {directory: DIR/nosuch}}'", usage: " |--objstore.config x|--objstore.config a --objstore.config-file b|--objstore.config x --tenant ''"},
	{verb: "secret new"},
	{verb: "demo", usage: "--nodes 0"},
	{verb: "health"}, // the health command contacts a server but needs no authentication
	{verb: "selftest"},
	{verb: "completion", good: "bash", usage: "ksh"},
	{verb: "version"},
}

// leafCommand is a command without subcommands.
type leafCommand struct {
	verb string
	*urfave.Command
}

// leafCommands returns all commands without subcommands, in the order of --help.
func leafCommands() []leafCommand {
	var out []leafCommand
	var walk func(words string, commands []*urfave.Command)
	walk = func(words string, commands []*urfave.Command) {
		for _, c := range commands {
			at := strings.TrimSpace(words + " " + c.Name)
			if c.Action != nil && c.Name != "help" {
				out = append(out, leafCommand{at, c})
			}
			walk(at, c.Subcommands)
		}
	}
	walk("", cli.Commands().Commands)
	return out
}

func (v leafCommand) has(flag string) bool {
	return slices.ContainsFunc(v.Flags, func(f urfave.Flag) bool { return slices.Contains(f.Names(), flag) })
}

// numberFlag returns the name of the command's first flag that takes a number or a duration, or "" if
// there is none.
func (v leafCommand) numberFlag() string {
	for _, f := range v.Flags {
		switch f.(type) {
		case *urfave.IntFlag, *urfave.Int64Flag, *urfave.UintFlag, *urfave.Uint64Flag, *urfave.Float64Flag, *urfave.DurationFlag:
			return "--" + f.Names()[0]
		}
	}
	return ""
}

// valueFlag returns the name of the command's first non-boolean flag, or "" if there is none.
func (v leafCommand) valueFlag() string {
	for _, f := range v.Flags {
		if _, is := f.(*urfave.BoolFlag); !is {
			return "--" + f.Names()[0]
		}
	}
	return ""
}

// sendsValues reports whether the command sends user-supplied values that the cluster validates.
func (v leafCommand) sendsValues() bool {
	if strings.Contains(v.ArgsUsage, "=") {
		return true
	}
	local := []string{"dry-run", "if-version", "request-id", "timeout", "reason", "file", "node", "confirm", "from-snapshot", "token", "join-token-file", "out", "add", "remove", "listen"}
	return slices.ContainsFunc(v.Flags, func(f urfave.Flag) bool {
		_, is := f.(*urfave.BoolFlag)
		return !is && !slices.Contains(local, f.Names()[0])
	})
}

// namesObject reports whether the command's first argument must name an existing object.
func (v leafCommand) namesObject() bool {
	first := strings.Trim(strings.Fields(v.ArgsUsage + " -")[0], "[]")
	if v.Name == "create" && v.verb != "tenant token create" || v.Name == "issue" || v.Name == "save" {
		return false
	}
	return slices.Contains([]string{"NODE", "RING", "NAME", "ID", "SERIAL", "FILE"}, first)
}
