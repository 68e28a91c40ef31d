package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync/atomic"
	"time"

	"github.com/muster-metrics/muster/api/usertext"
	"github.com/muster-metrics/muster/cluster"
	"github.com/muster-metrics/muster/cluster/bootstrap"
	"github.com/muster-metrics/muster/cluster/door"
	"github.com/muster-metrics/muster/cluster/entry"
	"github.com/muster-metrics/muster/cluster/pki"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// autoEntry makes a node create or join a cluster without an operator's command: with a cluster
// secret, with --init, or with a join token file.
type autoEntry struct {
	cfg        Config
	log        *slog.Logger
	member     *cluster.Node
	bootstrap  *bootstrap.Bootstrap   // creates or joins a cluster with the cluster secret; nil without a secret
	initiator  *bootstrap.Initiator   // checks whether this node should create the cluster; nil without --init
	waitReason atomic.Pointer[string] // why the node has not created or joined a cluster yet
}

// newEntry builds the components that create or join a cluster automatically.
func (n *Node) newEntry() error {
	e := &autoEntry{cfg: n.cfg, log: n.log, member: n.Cluster}
	n.entry = e
	if n.cfg.Init {
		e.initiator = &bootstrap.Initiator{
			Name:    n.cfg.Name,
			Address: n.ports.Advertised("peer"),
			List:    n.cfg.Join,
			Ask:     door.IdentityAt,
		}
		proof, err := e.initiator.Proof()
		if err != nil {
			return err
		}
		n.Door.AnswerProbes(proof)
	}
	if n.cfg.SecretFile == "" {
		return nil
	}
	if _, err := e.secrets(); err != nil {
		return err
	}
	e.bootstrap = bootstrap.New(bootstrap.Config{
		Name:    n.cfg.Name,
		StoreID: n.DataDir.StoreID,
		Address: n.ports.Advertised("peer"),
		List:    n.cfg.Join,
		Expect:  n.cfg.Expect,
		Member:  n.Cluster,
		Meet:    bootstrap.Dial(e.secrets),
		Log:     n.component("bootstrap"),
	})
	return n.Door.ServeSecret(e.secrets)
}

// enter creates or joins a cluster as the flags specify. It does nothing if the node already
// belongs to a cluster.
func (e *autoEntry) enter(ctx context.Context) error {
	switch {
	case e.member.State().Cluster() != nil:
		if e.cfg.InitSingle && len(e.member.State().Members()) > 1 {
			e.log.Warn("remove --init-single: the cluster has grown, and after the loss of its data directory this node would create a second cluster and accept writes into it")
		}
		return nil
	case e.bootstrap != nil:
		e.bootstrap.Run(ctx)
		return nil
	case e.cfg.Init:
		return e.initCluster(ctx)
	case len(e.cfg.Join) > 0 && e.cfg.JoinTokenFile != "":
		e.join(ctx)
	}
	return nil
}

// initCluster creates a cluster. If another node creates or has created the cluster, this node
// joins it instead.
func (e *autoEntry) initCluster(ctx context.Context) error {
	found := e.initiator.Look(ctx)
	for found.Wait != "" && e.member.Credentials() == nil {
		e.setWaitReason(found.Wait)
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(time.Second):
		}
		found = e.initiator.Look(ctx)
	}
	e.setWaitReason("")
	switch {
	case ctx.Err() != nil || e.member.Credentials() != nil:
		return nil //nolint:nilerr // the node is stopping, or has joined in the meantime
	case found.At == "": // no cluster exists yet
	case e.cfg.JoinTokenFile != "":
		e.join(ctx)
		return nil
	default:
		return fmt.Errorf("--init: not creating a cluster because %s at %s already belongs to cluster %s: create a token there with `muster token create --role node`, and start this node with --join %s --join-token-file F", found.Member.Name, found.At, found.Member.Cluster, found.At)
	}
	req := entry.InitRequest{
		JoinTokens: -1, // create no join tokens, since nobody would see them
		Actor:      e.cfg.Name,
		Source:     "--init",
	}
	if e.cfg.InitSingle {
		req.Source = initSingleSource
		req.ReplicationFactor = 1
		req.Settings = state.DefaultSettings()
		req.Settings.TenantAuth = clusterpb.TenantAuth_AUTH_HEADER
	}
	_, err := e.member.Init(ctx, req)
	if errors.Is(err, entry.ErrExists) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("%s: %w", req.Source, err)
	}
	if e.cfg.InitSingle {
		e.log.Info("created a single-node cluster whose tenants need no token", "trusted_networks", state.TrustedNetworksOf(e.member.State().Settings()))
		return nil
	}
	e.log.Info("created a new cluster with this node as its first member", "next", "muster token create --role node, then muster cluster join on the other nodes")
	return nil
}

// setWaitReason records why this node has not created or joined a cluster yet, and logs the reason
// if it has changed.
func (e *autoEntry) setWaitReason(reason string) {
	if old := e.waitReason.Swap(&reason); reason != "" && (old == nil || *old != reason) {
		e.log.Info("waiting to create or join a cluster", "because", reason)
	}
}

// join retries with backoff until the node has joined. An unattended machine may start before the
// member that it joins through, or before its token file exists.
func (e *autoEntry) join(ctx context.Context) {
	for wait := time.Second; ; wait = min(2*wait, 30*time.Second) {
		err := e.tryJoin(ctx)
		if err == nil {
			e.waitReason.Store(nil)
			return
		}
		reason := err.Error()
		e.waitReason.Store(&reason)
		e.log.Warn("failed to join the cluster, retrying", "through", strings.Join(e.cfg.Join, ","), "err", err, "next_try", wait)
		select {
		case <-ctx.Done():
			return
		case <-time.After(wait):
		}
	}
}

// tryJoin tries to join through each configured address in turn.
func (e *autoEntry) tryJoin(ctx context.Context) error {
	text, err := usertext.ReadFile(e.cfg.JoinTokenFile)
	if err != nil {
		return fmt.Errorf("--join-token-file: %w; run `muster token create --role node` on a member to create the token", err)
	}
	for _, at := range e.cfg.Join {
		one := e.member.Join(ctx, entry.JoinRequest{Token: usertext.Token(string(text)), Address: at})
		if one == nil {
			return nil
		}
		err = errors.Join(err, one)
	}
	return err
}

// waiting returns the reason why this node has not automatically created or joined a cluster yet,
// or "" if it is not waiting.
func (e *autoEntry) waiting() string {
	if e.bootstrap != nil {
		return e.bootstrap.Waiting()
	}
	if reason := e.waitReason.Load(); reason != nil {
		return *reason
	}
	return ""
}

// joinHint returns a message for operators of a node that belongs to no cluster: the commands that
// create or join one or, if the node does so automatically, what it is waiting for.
func (e *autoEntry) joinHint() string {
	if e.bootstrap == nil {
		return cmp.Or(e.waiting(), "run `muster cluster init` here, or `muster cluster join`")
	}
	return cmp.Or(e.waiting(), "looking for the other nodes")
}

// secrets reads the cluster secret file. It is called for each connection, so the file can be
// changed while the node runs.
func (e *autoEntry) secrets() (pki.Secrets, error) {
	text, err := usertext.ReadFile(e.cfg.SecretFile)
	if err != nil {
		return pki.Secrets{}, fmt.Errorf("--cluster-secret-file: %w", err)
	}
	known, err := pki.ParseSecrets(string(text))
	if err != nil {
		return pki.Secrets{}, fmt.Errorf("--cluster-secret-file %s: %w", e.cfg.SecretFile, err)
	}
	return known, nil
}

// serveSecret serves bootstrap requests from other nodes that have the cluster secret.
func (e *autoEntry) serveSecret(ctx context.Context, at *door.Door, admission *bootstrap.Admission) error {
	service := &bootstrap.Service{Bootstrap: e.bootstrap, Admission: admission}
	return service.Serve(ctx, at)
}
