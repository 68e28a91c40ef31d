package rollout

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"time"

	"github.com/muster-metrics/muster/cluster/pki"
	"github.com/muster-metrics/muster/cmd/muster/fleet"
)

// inventoryFile is the name of the file in a fixture archive that holds the expected command output
// (an Inventory). It is next to the data directory n1.
const inventoryFile = "estate.json"

// temporaryFiles lists the files in a data directory that are recreated at each start.
var temporaryFiles = []string{"lock", "muster.sock", "raft/ballast", "addresses.json"}

// SaveArchive runs one node of a release and archives its data directory as a fixture for later
// releases. The directory has objects of every kind, finished blocks, late samples, head samples,
// snapshots and an expired certificate.
func SaveArchive(ctx context.Context, binary, archive string) error {
	dir, err := os.MkdirTemp("", "fixture")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	f, err := fleet.Start(ctx, fleet.Config{
		Binary: binary, Dir: dir, Nodes: 1, Factor: 1, Args: serverArgs(filepath.Join(dir, "bucket")),
	})
	if err != nil {
		return err
	}
	defer f.Stop()
	n := f.Nodes[0]
	cli := cliOf(binary, n)
	e, err := createObjects(ctx, n, dir, n.Name)
	if err != nil {
		return err
	}
	if err := createNewerObjects(ctx, n, dir); err != nil {
		return err
	}
	now := time.Now()
	if err := write(ctx, n, finished, now); err != nil {
		return err
	}
	if err := write(ctx, n, late, now.Add(-30*time.Minute)); err != nil {
		return err
	}
	if err := snapshots(ctx, n); err != nil {
		return err
	}
	if err := awaitBlocks(ctx, f.Nodes); err != nil {
		return err
	}
	if _, err := n.CLI(ctx, "tenant", "create", "since", "--retention", "0"); err != nil { // Created after the snapshots, this tenant exists only in the Raft log.
		return err
	}
	// A block is written between 0.5 and 0.6 block durations after its time range ends. Wait until
	// just after that, so that the next samples are still in the head when the node stops.
	cut := BlockDuration * 2 / 3
	if err := fleet.Rest(ctx, time.Until(time.Now().Add(-cut).Truncate(BlockDuration).Add(BlockDuration+cut))); err != nil {
		return err
	}
	end := time.Now()
	// The first sample after an idle period triggers a head compaction, which would also flush any
	// out-of-order samples. The fixture needs some in the head, so write them afterwards.
	if err := write(ctx, n, uncut, end); err != nil {
		return err
	}
	if err := fleet.Rest(ctx, time.Second); err != nil {
		return err
	}
	if err := write(ctx, n, late, now.Add(-20*time.Minute)); err != nil {
		return err
	}
	if err := e.recordAnswers(ctx, cli, end); err != nil {
		return err
	}
	newer, err := cli.record(ctx, [][]string{{"tenant", "token", "list", "team-b"}})
	if err != nil {
		return err
	}
	e.Answers = append(e.Answers, newer...)
	f.Stop()
	return pack(archive, dir, f.Nodes, e)
}

// pack writes the archive of the inventory, and of the stopped nodes' data directories, which are in dir. The archive of
// several nodes also has their bucket and any export.
func pack(archive, dir string, nodes []*fleet.Node, e *Inventory) error {
	text, err := json.Marshal(e)
	if err != nil {
		return err
	}
	if err := os.WriteFile(filepath.Join(dir, inventoryFile), text, 0o600); err != nil {
		return err
	}
	args := []string{"--owner=0", "--group=0", "-czf", archive, "-C", dir, inventoryFile}
	for _, n := range nodes {
		if err := expire(filepath.Join(n.Dir, "pki"), filepath.Join(nodes[0].Dir, "pki"), n.Name); err != nil {
			return fmt.Errorf("expire the certificate of %s: %w", n.Name, err)
		}
		for _, name := range temporaryFiles {
			if err := os.RemoveAll(filepath.Join(n.Dir, name)); err != nil {
				return err
			}
		}
		args = append(args, n.Name)
	}
	for _, name := range []string{BucketDir, ExportDir} {
		if _, err := os.Stat(filepath.Join(dir, name)); err == nil && len(nodes) > 1 {
			args = append(args, name)
		}
	}
	return tar(args...)
}

// seriesRetentionFile keeps the test samples for as long as an archive is in use. Its last entry makes the leader record a step.
const seriesRetentionFile = `- {match: '{__name__="kept"}', keep: 100y}
- {keep: 30d}
`

// createNewerObjects creates objects that need cluster version 9: a series_retention, the setting keep_split_label, and
// a named token that has been used and rotated. createObjects omits them, because it runs with every release.
func createNewerObjects(ctx context.Context, n *fleet.Node, dir string) error {
	file := filepath.Join(dir, "keep.yaml")
	if err := os.WriteFile(file, []byte(seriesRetentionFile), 0o600); err != nil {
		return err
	}
	var named struct{ Token string }
	if err := n.CLIJSON(ctx, &named, "tenant", "token", "create", "team-b", "--name", "dashboard", "--also", "team-a"); err != nil {
		return err
	}
	for _, words := range [][]string{
		{"tenant", "token", "rotate", "team-b", "dashboard"},
		{"tenant", "set", "team-b", "--series-retention", file},
		{"settings", "set", "split_tenant_label=team", "keep_split_label=true"},
	} {
		if _, err := n.CLI(ctx, words...); err != nil {
			return err
		}
	}
	header := map[string]string{"Authorization": "Bearer " + named.Token}
	response, err := fleet.Ask(ctx, http.DefaultClient, http.MethodGet, n.QueryURL("kept", time.Now()), header, nil)
	if err != nil {
		return err
	}
	if response.Status != http.StatusOK {
		return fmt.Errorf("query with the named token: %d %s", response.Status, response.Body)
	}
	return nil
}

// changesPerSnapshot is enough Raft log entries to make a node take a snapshot.
const changesPerSnapshot = 1100

// snapshots updates a tenant repeatedly until Raft has taken a snapshot. It also waits
// for the first daily snapshot of the cluster state, which is taken a minute after startup.
func snapshots(ctx context.Context, n *fleet.Node) error {
	for i := range changesPerSnapshot {
		body := map[string]string{"retention": fmt.Sprintf("%dd", 1+i%2)}
		if err := n.AdminPut(ctx, "/api/v1/tenants/changed", body); err != nil {
			return fmt.Errorf("change a tenant: %w", err)
		}
	}
	for _, files := range []string{"raft/snapshots/*/state.bin", "snapshots/*.snapshot"} {
		err := fleet.Await(ctx, time.Second, func() error {
			if found, _ := filepath.Glob(filepath.Join(n.Dir, files)); len(found) == 0 {
				return fmt.Errorf("%s has no %s", n.Name, files)
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// expire replaces the node's certificate with one that expires after a second. A voter's directory has the CA's key.
func expire(dir, voterDir, name string) error {
	files, err := pki.OpenDir(dir)
	if err != nil {
		return err
	}
	voter, err := pki.OpenDir(voterDir)
	if err != nil {
		return err
	}
	key, err1 := files.Key()
	ca, err2 := voter.CA()
	creds, err3 := files.Credentials()
	if err := errors.Join(err1, err2, err3); err != nil {
		return err
	}
	csr, err := pki.NewRequest(key, name)
	if err != nil {
		return err
	}
	req, err := pki.ParseRequest(csr)
	if err != nil {
		return err
	}
	chain, err := ca.Grant(req, pki.Grant{Identity: creds.Identity, Life: time.Second, Hosts: []string{name}}, time.Now())
	if err != nil {
		return err
	}
	_, err = files.SaveCertificate(chain)
	return err
}

// Unpack extracts an archive written by SaveArchive or SaveCluster into dir. The data directories are dir/n1 and so on.
func Unpack(archive, dir string) (*Inventory, error) {
	if err := unpack(archive, dir); err != nil {
		return nil, err
	}
	text, err := os.ReadFile(filepath.Join(dir, inventoryFile))
	if err != nil {
		return nil, err
	}
	e := new(Inventory)
	return e, json.Unmarshal(text, e)
}
