package bootstrap

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/muster-metrics/muster/cluster/door"
)

// fakeNetwork is a fake network of nodes with or without --init, and optionally one cluster member.
type fakeNetwork struct {
	t      *testing.T
	proofs map[string]*x509.Certificate // certificate by address; nil for a node without --init
	member string                       // address of the cluster member; "" if there is none
}

func (w *fakeNetwork) ask(_ context.Context, address string) (door.Identity, *x509.Certificate, error) {
	shown, ok := w.proofs[address]
	switch {
	case address == w.member:
		return door.Identity{Name: "old", Cluster: "c0ffee"}, nil, nil
	case !ok:
		return door.Identity{}, nil, errors.New("connection refused")
	default:
		return door.Identity{}, shown, fmt.Errorf("%s: %w", address, door.ErrNoIdentity)
	}
}

func (w *fakeNetwork) initiator(name, address string, list ...string) *Initiator {
	w.t.Helper()
	i := &Initiator{Name: name, Address: func() string { return address }, List: list, Ask: w.ask}
	proof, err := i.Proof()
	if err == nil {
		w.proofs[address], err = leafOf(proof)
	}
	if err != nil {
		w.t.Fatal(err)
	}
	return i
}

func leafOf(proof tls.Certificate) (*x509.Certificate, error) {
	return x509.ParseCertificate(proof.Certificate[0])
}

func TestOneOfTheNodesThatFindEachOtherCreatesTheCluster(t *testing.T) {
	all := []string{"192.0.2.1:1", "192.0.2.2:1", "192.0.2.3:1", "192.0.2.4:1", "192.0.2.5:1"}
	names := []string{"d", "b", "e", "a", "c"}
	for _, c := range []struct {
		what string
		list func(i int) []string
		want string
	}{
		{"all list all", func(int) []string { return all }, "a"},
		{"each in another order", func(i int) []string { return slices.Concat(all[i:], all[:i]) }, "a"},
		{"each lists the others", func(i int) []string { return slices.Concat(all[:i], all[i+1:]) }, "a"},
		{"all list the first three", func(int) []string { return all[:3] }, "b"},
		{"all list one", func(int) []string { return all[2:3] }, "e"},
		{"each lists the next one", func(i int) []string { return []string{all[(i+1)%len(all)]} }, "a"},
		{"each lists those before it", func(i int) []string { return all[:i+1] }, "d"},
		{"one lists nobody", func(i int) []string { return all[:min(i, 1)] }, "d"},
	} {
		w := &fakeNetwork{t: t, proofs: map[string]*x509.Certificate{}}
		var nodes []*Initiator
		for i, at := range all {
			nodes = append(nodes, w.initiator(names[i], at, c.list(i)...))
		}
		var founders []string
		for _, n := range nodes {
			if n.Look(t.Context()).Wait == "" {
				founders = append(founders, n.Name)
			}
		}
		if !slices.Equal(founders, []string{c.want}) {
			t.Errorf("%s: %v create a cluster, want %s", c.what, founders, c.want)
		}
	}
}

func TestWhatANodeThatMayCreateAClusterWaitsFor(t *testing.T) {
	w := &fakeNetwork{t: t, proofs: map[string]*x509.Certificate{}}
	first := w.initiator("n1", "192.0.2.1:1", "192.0.2.1:1", "192.0.2.2:1")
	waits := func(n *Initiator, want string) {
		t.Helper()
		if got := n.Look(t.Context()).Wait; !strings.Contains(got, want) || want == "" && got != "" {
			t.Errorf("%s waits: %q, want %q", n.Name, got, want)
		}
	}
	waits(first, "no response from 192.0.2.2:1, which may belong to a cluster")
	w.proofs["192.0.2.2:1"] = nil
	waits(first, "") // the node need not wait for a peer that was started without --init
	second := w.initiator("n2", "192.0.2.2:1", first.List...)
	waits(first, "")
	waits(second, `"n1" at 192.0.2.1:1 will create the cluster`)
	waits(w.initiator("n1", "192.0.2.2:1", first.List...), "give one of them another --node-name")
	w.member = "192.0.2.2:1"
	if found := first.Look(t.Context()); found.At != w.member || found.Member.Cluster != "c0ffee" {
		t.Errorf("%+v, want the member", found)
	}
}
