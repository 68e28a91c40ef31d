package ports

import (
	"net"
	"testing"
)

func TestPublicAddresses(t *testing.T) {
	for text, want := range map[string]bool{"127.0.0.1": false, "10.1.2.3": false, "192.168.1.1": false, "fd00::1": false, "203.0.113.7": true, "2001:db8::1": true} {
		if got := isPublic(&net.TCPAddr{IP: net.ParseIP(text), Port: 19291}); got != want {
			t.Errorf("%s: public %v, want %v", text, got, want)
		}
	}
}
