package door

import (
	"net"
	"strings"
	"testing"
	"time"

	"github.com/muster-metrics/muster/cluster/network"
	"github.com/muster-metrics/muster/scripts/testkit"
)

func TestHandshakesInProgressAreBounded(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newBed(t)
		d, log := b.open(b.node("n1"), func(c *Config) { c.MaxHandshakes, c.HandshakeTimeout = 1, time.Minute })
		b.echo(d, ProtocolGRPC)
		idle, err := network.Dial(t.Context(), "tcp", d.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		testkit.Until(t, "the idle handshake has begun", func() bool { return len(d.handshakes) == 1 })
		if err := knock(t, d, with(b.node("n2"), ProtocolGRPC)); err == nil {
			t.Error("served beyond the bound")
		}
		log.has(t, "refused", "too many handshakes")
		_ = idle.Close()
		testkit.Until(t, "a member is served again", func() bool { return knock(t, d, with(b.node("n2"), ProtocolGRPC)) == nil })
	})
}

func TestStrangersDoNotKeepMembersApart(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newBed(t)
		d, log := b.open(b.node("n1"), func(c *Config) { c.MaxHandshakes, c.HandshakeTimeout = 1, time.Minute })
		b.echo(d, ProtocolGRPC)
		member := b.node("n2")
		if err := knock(t, d, with(member, ProtocolGRPC)); err != nil {
			t.Fatal(err)
		}
		testkit.Until(t, "that handshake is over", func() bool { return len(d.handshakes) == 0 })

		elsewhere := &net.TCPAddr{IP: net.ParseIP(testkit.Host(t, 77))}
		silent, err := network.Current.Dial(t.Context(), elsewhere, "tcp", d.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = silent.Close() }()
		testkit.Until(t, "a silent stranger has the only place", func() bool { return len(d.handshakes) == 1 })

		if err := knock(t, d, with(member, ProtocolGRPC)); err != nil {
			t.Errorf("a member is kept out by a stranger: %v", err)
		}
		another, err := network.Current.Dial(t.Context(), elsewhere, "tcp", d.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = another.Close() }()
		if _, err := another.Read(make([]byte, 1)); err == nil {
			t.Error("a stranger has a member's place")
		}
		log.has(t, "refused", "too many handshakes")
	})
}

func TestJoinsAreBounded(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newBed(t)
		d, log := b.open(b.node("n1"), func(c *Config) { c.MaxJoins = 1 })
		b.echo(d, ProtocolJoin, ProtocolGRPC)
		first, err := JoinDial(t.Context(), d.Addr().String(), b.ca.Fingerprint())
		if err != nil {
			t.Fatal(err)
		}
		if err := ping(first); err != nil {
			t.Fatal(err)
		}
		if err := knock(t, d, with(nil, ProtocolJoin)); err == nil {
			t.Error("served beyond the bound")
		}
		log.has(t, "refused", "too many concurrent join connections")
		if err := knock(t, d, with(b.node("n2"), ProtocolGRPC)); err != nil {
			t.Errorf("a member is kept out by joins: %v", err)
		}
		greeter := b.node("n2")
		shown := with(greeter, ProtocolJoin)
		greeting, err := dialTLS(t, d, shown)
		if err != nil {
			t.Fatal(err)
		}
		if err := ping(greeting); err != nil {
			t.Errorf("a member's greeting is kept out by joins: %v", err)
		}
		if err := knock(t, d, with(greeter, ProtocolJoin)); err == nil {
			t.Error("greetings are not bounded")
		}
		_ = greeting.Close()
		_ = first.Close()
		testkit.Until(t, "a join is served again", func() bool { return knock(t, d, with(nil, ProtocolJoin)) == nil })
	})
}

func TestBacklogIsBounded(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newBed(t)
		d, log := b.open(b.node("n1"), func(c *Config) { c.Backlog, c.HandshakeTimeout = 1, 300*time.Millisecond })
		l := d.Listener(ProtocolRaft)
		cfg := with(b.node("n2"), ProtocolRaft)
		testkit.Until(t, "one connection waits", func() bool {
			conn, err := dialTLS(t, d, cfg)
			if err == nil {
				t.Cleanup(func() { _ = conn.Close() })
			}
			return len(l.(*listener).conns) == 1
		})
		testkit.Until(t, "the next one is refused", func() bool {
			if err := knock(t, d, with(b.node("n2"), ProtocolRaft)); err == nil {
				t.Error("served by nobody")
			}
			return strings.Contains(log.String(), "backlog for the protocol is full")
		})
		testkit.Until(t, "the surplus is gone", func() bool { return len(d.handshakes) == 0 })
		if got := len(l.(*listener).conns); got != 1 {
			t.Errorf("%d connections wait, want 1", got)
		}
	})
}
