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
)

// autoEntry is the ways in which a node enters a cluster by itself: by a secret, by --init, or by a token in a file.
type autoEntry struct {
	cfg       Config
	log       *slog.Logger
	member    *cluster.Node
	bootstrap *bootstrap.Bootstrap   // nil without a cluster secret
	initiator *bootstrap.Initiator   // nil without --init
	waits     atomic.Pointer[string] // see waitsFor
}

// newEntry builds what forms or finds a cluster.
func (n *Node) newEntry() error {
	e := &autoEntry{cfg: n.cfg, log: n.log, member: n.Cluster}
	n.entry = e
	if n.cfg.Init {
		e.initiator = &bootstrap.Initiator{Name: n.cfg.Name, Address: n.doors.advertised("peer"), List: n.cfg.Join, Ask: door.IdentityAt}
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
		Name: n.cfg.Name, StoreID: n.DataDir.StoreID, Address: n.doors.advertised("peer"), List: n.cfg.Join, Expect: n.cfg.Expect,
		Member: n.Cluster, Meet: bootstrap.Dial(e.secrets), Log: n.component("bootstrap"),
	})
	return n.Door.ServeSecret(e.secrets)
}

// enter brings a node that belongs to no cluster into one, if its flags say how.
func (e *autoEntry) enter(ctx context.Context) error {
	switch {
	case e.member.State().Cluster() != nil:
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

// initCluster creates a cluster, unless another node does or has done so: then this one joins.
func (e *autoEntry) initCluster(ctx context.Context) error {
	found := e.initiator.Look(ctx)
	for found.Wait != "" && e.member.Credentials() == nil {
		e.waitsFor(found.Wait)
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(time.Second):
		}
		found = e.initiator.Look(ctx)
	}
	e.waitsFor("")
	switch {
	case ctx.Err() != nil || e.member.Credentials() != nil:
		return nil //nolint:nilerr // the node was told to stop, or to join
	case found.At == "": // there is none
	case e.cfg.JoinTokenFile != "":
		e.join(ctx)
		return nil
	default:
		return fmt.Errorf("--init: %s at %s belongs to cluster %s, so this node creates none. Make a token there with `muster token create --role node`, and start this node with --join %s --join-token-file F", found.Member.Name, found.At, found.Member.Cluster, found.At)
	}
	_, err := e.member.Init(ctx, entry.InitRequest{
		JoinTokens: -1, // none: nobody would see them
		Actor:      e.cfg.Name, Source: "--init",
	})
	if errors.Is(err, entry.ErrExists) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("--init: %w", err)
	}
	e.log.Info("this node is the first of its cluster", "next", "muster token create --role node, then muster cluster join on the others")
	return nil
}

// waitsFor notes why this node belongs to no cluster yet, and logs a new reason.
func (e *autoEntry) waitsFor(reason string) {
	if old := e.waits.Swap(&reason); reason != "" && (old == nil || *old != reason) {
		e.log.Info("this node waits for its cluster", "because", reason)
	}
}

// join tries until it succeeds: machines that start unattended may start before the
// member that they join through, and before their token is there.
func (e *autoEntry) join(ctx context.Context) {
	for wait := time.Second; ; wait = min(2*wait, 30*time.Second) {
		err := e.tryJoin(ctx)
		if err == nil {
			e.waits.Store(nil)
			return
		}
		reason := err.Error()
		e.waits.Store(&reason)
		e.log.Warn("this node has not joined the cluster yet", "through", strings.Join(e.cfg.Join, ","), "err", err, "next_try", wait)
		select {
		case <-ctx.Done():
			return
		case <-time.After(wait):
		}
	}
}

// tryJoin asks one address after the other.
func (e *autoEntry) tryJoin(ctx context.Context) error {
	text, err := usertext.ReadFile(e.cfg.JoinTokenFile)
	if err != nil {
		return fmt.Errorf("--join-token-file: %w; `muster token create --role node` on a member makes the token", err)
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

// waiting says what keeps this node out of a cluster that it enters by itself; "" if nothing does.
func (e *autoEntry) waiting() string {
	if e.bootstrap != nil {
		return e.bootstrap.Waiting()
	}
	if reason := e.waits.Load(); reason != nil {
		return *reason
	}
	return ""
}

// wayIn says how this node enters a cluster, or what it waits for if it does that by itself.
func (e *autoEntry) wayIn() string {
	if e.bootstrap == nil {
		return cmp.Or(e.waiting(), "run `muster cluster init` here, or `muster cluster join`")
	}
	return cmp.Or(e.waiting(), "it looks for the other nodes")
}

// secrets reads the file for each connection, so that it can be changed while the node runs.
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

// serveSecret answers other nodes that have the secret.
func (e *autoEntry) serveSecret(ctx context.Context, at *door.Door, admission *bootstrap.Admission) error {
	service := &bootstrap.Service{Bootstrap: e.bootstrap, Admission: admission}
	return service.Serve(ctx, at)
}
