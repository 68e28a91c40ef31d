package fleet

import (
	"fmt"
	"net"
	"os"
	"testing"
)

// TestEachDoorHasAPortOfItsOwn prefers the same port for all four listeners. A node must still get
// four distinct ports, and the fleet must release them so that the node can bind them.
func TestEachDoorHasAPortOfItsOwn(t *testing.T) {
	// The port is outside the ephemeral range, and each test process uses its own loopback network.
	const one = 29913
	network := fmt.Sprintf("127.%d.%d", 230+os.Getpid()/256%20, os.Getpid()%256)
	for _, proxied := range []bool{false, true} {
		f := &Fleet{cfg: Config{Network: network, Dir: t.TempDir(), Ports: Ports{one, one, one, one}}}
		if proxied {
			f.Links = newLinks()
			defer f.Links.Close()
		}
		n, err := f.newNode()
		if err != nil {
			t.Fatal(err)
		}
		doors := map[string]bool{n.Write: true, n.HTTP: true, n.GRPC: true, n.Peer: true}
		if len(doors) != 4 {
			t.Errorf("proxied %v: four doors have the addresses %v", proxied, doors)
		}
		for _, door := range []string{n.Write, n.HTTP, n.GRPC, n.door} {
			l, err := net.Listen("tcp", door)
			if err != nil {
				t.Errorf("proxied %v: %v", proxied, err)
				continue
			}
			l.Close()
		}
	}
}
