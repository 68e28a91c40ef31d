package cli

import (
	"errors"
	"fmt"
	"net/http"
	"os"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/muster-metrics/muster/api/admin"
	"github.com/muster-metrics/muster/api/clusterstatus"
	"github.com/muster-metrics/muster/cluster/backup"
	"github.com/muster-metrics/muster/cluster/state"
)

func clusterInit(std stdio) *cli.Command {
	return &cli.Command{
		Name:  "init",
		Usage: "create a cluster with this node as its first member",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "name", Usage: "cluster name", DefaultText: "generated"},
			&cli.IntFlag{Name: "replication-factor", Value: 3, Usage: "replicas of each sample"},
			&cli.IntFlag{Name: "slots", Value: 4096, Usage: "slots in the default ring, a power of two; cannot be changed later"},
			&cli.StringFlag{Name: "tenant-auth", Value: "token", Usage: "how tenants authenticate: token, header or certificate"},
			&cli.StringSliceFlag{
				Name: "trusted-networks", EnvVars: []string{"MUSTER_TRUSTED_NETWORKS"}, DefaultText: "the node's flag, or the private ranges with --tenant-auth header",
				Usage: "addresses and networks that may use plain HTTP, in addition to loopback or to the snapshot's",
			},
			&cli.StringFlag{Name: "tenant-label", Value: "tenant_id", Usage: "label that identifies the tenant in blocks and StoreAPI responses; cannot be changed later"},
			&cli.StringFlag{Name: "replica-label", Value: "receive_replica", Usage: "label for the cluster's ID in blocks, and for the node in responses to Thanos; cannot be changed later"},
			&cli.IntFlag{Name: "join-tokens", Usage: "number of join tokens to print", DefaultText: "replication factor minus one, at least 2"},
			&cli.StringFlag{Name: "from-snapshot", Usage: "recreate a cluster that lost all its nodes from this snapshot file"},
			ifNotExistsFlag(),
			dryRunFlag(), // this command has no --if-version flag, because no object has a version before the cluster exists
		},
		Action: func(c *cli.Context) error {
			if file := c.String("from-snapshot"); file != "" {
				return keepCluster(c, std, initFromSnapshot(c, std, file))
			}
			body := map[string]any{
				"name": c.String("name"), "replication_factor": c.Int("replication-factor"), "slots": c.Int("slots"),
				"tenant_auth": c.String("tenant-auth"), "tenant_label": c.String("tenant-label"),
				"replica_label": c.String("replica-label"), "join_tokens": c.Int("join-tokens"),
			}
			if networks := listOf(c, "trusted-networks"); len(networks) > 0 {
				body["trusted_networks"] = networks
			}
			r := request{method: http.MethodPost, path: initPath, dryRun: c.Bool("dry-run"), body: body}
			return keepCluster(c, std, sendAndPrint(c, std, r, func(a admin.CreatedCluster) { std.createdCluster(c, a) }))
		},
	}
}

// startAdvice returns the instruction for starting additional nodes that are installed the same way
// as this node.
func startAdvice(c *cli.Context) string {
	if isService(dataDir(c)) {
		return "start the service"
	}
	return "start `muster server`"
}

func (s stdio) createdCluster(c *cli.Context, a admin.CreatedCluster) {
	if a.DryRun {
		s.changed(fmt.Sprintf("created cluster %s with %s as its first node", dash(a.Cluster), a.Node), admin.Outcome{DryRun: true})
		return
	}
	s.printf("Cluster %s (%s) created; %s is its first node.\n", a.Cluster, a.ID, a.Node)
	if factor := c.Int("replication-factor"); factor > 1 {
		s.printf("Writes are refused until enough nodes for replication factor %d have joined.\n", factor)
	}
	s.printf("\nOn each additional node, %s and run one of these commands. Each token admits one node and is valid for an hour:\n\n", startAdvice(c))
	s.joinLines(c, a)
	s.printf("\nFor more tokens run `muster token create --role node`. `muster cluster status` shows the cluster.\n")
	if c.Int("replication-factor") == 1 { // with replication factor 1, a single node already accepts writes
		s.tenantHint(c)
	}
}

// initFromSnapshot recreates a cluster from a snapshot of its control state.
func initFromSnapshot(c *cli.Context, std stdio, file string) error {
	if c.Bool("dry-run") {
		return usageError(errors.New("--from-snapshot does not support --dry-run; `muster snapshot inspect` shows the file's contents"))
	}
	for _, flag := range []string{"name", "replication-factor", "tenant-auth", "tenant-label", "replica-label"} {
		if c.IsSet(flag) {
			return usageError(fmt.Errorf("--%s cannot be combined with --from-snapshot: the value comes from the snapshot", flag))
		}
	}
	a, f, err := openSnapshot(file)
	if err != nil {
		return err
	}
	defer f.Close()
	r := request{method: http.MethodPost, path: initPath, query: queryOf(c, "join-tokens"), stream: f}
	r.query["trusted_networks"] = listOf(c, "trusted-networks")
	err = sendAndPrint(c, std, r, func(made admin.CreatedCluster) {
		std.printf("Cluster %s (%s) recreated on %s, incarnation %d, from the snapshot of %s, revision %d.\n", made.Cluster, made.ID, made.Node,
			a.Header.Incarnation+1, a.Header.Time.Format(time.RFC3339), a.Header.Revision)
		std.printf("It has a new CA: earlier certificates and join tokens are invalid.\n")
		std.printf("\nOn each additional node, %s and run one of these commands. If a node still has its data directory,\nadd --reset-control-state there; it keeps its samples.\n\n", startAdvice(c))
		std.joinLines(c, made)
	})
	if err == nil {
		warn(c, newCAWarning)
	}
	return err
}

// openSnapshot reads and verifies a snapshot file, then reopens it for uploading.
func openSnapshot(file string) (*state.Archive, *os.File, error) {
	a, err := backup.OpenArchive(file)
	if err != nil {
		return nil, nil, err
	}
	f, err := os.Open(file)
	return a, f, err
}

// joinLines prints a `cluster join` command for each token, and the advice on failure tolerance. If the
// node's address cannot be fetched, it prints a placeholder instead of failing, because the tokens are
// shown only once.
func (s stdio) joinLines(c *cli.Context, a admin.CreatedCluster) {
	address := "HOST:19391"
	st, _ := fetch[clusterstatus.Status](c, statusPath)
	for _, n := range st.Nodes {
		if n.Name == a.Node {
			address = n.Address
		}
	}
	for _, t := range a.JoinTokens {
		s.printf("  muster cluster join --token %s %s\n", t, address)
	}
	if st.ToleranceAdvice != nil {
		s.printf("\n")
		s.toleranceAdvice(c, st.ToleranceAdvice)
	}
}
