package pki

import (
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"log/slog"
	"strings"
)

// maxSecrets is how many secrets a file may hold: the current secret, and a second during a
// rotation.
const maxSecrets = 2

// ErrSecret means that the input contains no valid cluster secret. Errors never quote the input.
var ErrSecret = errors.New("not a cluster secret")

// Secrets holds the contents of a cluster secret file. Nodes prove to each other that they share
// one of the secrets. The value is redacted when printed or logged.
type Secrets struct{ keys []string }

// NewSecret returns a secret of 256 random bits.
func NewSecret() string {
	raw := make([]byte, 32)
	_, _ = rand.Read(raw) // rand.Read never fails
	return base64.RawURLEncoding.EncodeToString(raw)
}

// ParseSecrets parses a cluster secret file. It has one secret per line: normally one, or the new
// and the old secret during a rotation. Empty lines and lines that start with # are ignored.
func ParseSecrets(text string) (Secrets, error) {
	var s Secrets
	for line := range strings.Lines(text) {
		line = strings.TrimSpace(line)
		if line == "" || strings.HasPrefix(line, "#") {
			continue
		}
		if len(line) < minSecret || distinct(line) < minSecret/2 {
			return Secrets{}, fmt.Errorf("%w: want at least %d random characters; generate one with `muster secret new`", ErrSecret, minSecret)
		}
		s.keys = append(s.keys, line)
	}
	switch n := len(s.keys); {
	case n == 0:
		return Secrets{}, fmt.Errorf("%w: no secret found; generate one with `muster secret new`", ErrSecret)
	case n > maxSecrets:
		return Secrets{}, fmt.Errorf("%w: %d lines, want one secret, or two during a rotation", ErrSecret, n)
	}
	return s, nil
}

func distinct(text string) int {
	seen := map[rune]bool{}
	for _, r := range text {
		seen[r] = true
	}
	return len(seen)
}

// Side identifies the client or server end of a connection. It is an input to each proof, so that a
// proof cannot be reflected back to its sender.
type Side string

// The sides of a connection.
const (
	ClientSide Side = "client"
	ServerSide Side = "server"
)

// ProofBytes is the size of a proof of the cluster secret.
const ProofBytes = sha256.Size

// Proofs returns an HMAC of each secret, which proves to the peer of a TLS connection that this
// node has the secret. The binding parameter is the connection's exported keying material, so a
// proof cannot be replayed on another connection. The result always has two proofs; a single secret
// is proved twice.
func (s Secrets) Proofs(side Side, binding []byte) []byte {
	return append(s.proof(0, side, binding), s.proof(len(s.keys)-1, side, binding)...)
}

func (s Secrets) proof(i int, side Side, binding []byte) []byte {
	if len(s.keys) == 0 {
		return make([]byte, ProofBytes)
	}
	mac := hmac.New(sha256.New, []byte(s.keys[i]))
	mac.Write([]byte(side))
	mac.Write(binding)
	return mac.Sum(nil)
}

// Proved returns the local secret that matches one of the peer's proofs, and whether any matches.
func (s Secrets) Proved(side Side, binding, proofs []byte) (Secrets, bool) {
	for i := range s.keys {
		want := s.proof(i, side, binding)
		for at := 0; at+ProofBytes <= len(proofs); at += ProofBytes {
			if hmac.Equal(want, proofs[at:at+ProofBytes]) {
				return Secrets{s.keys[i : i+1]}, true
			}
		}
	}
	return Secrets{}, false
}

func (s Secrets) String() string { return "[secret]" }

// Format keeps the secrets out of all formatted output.
func (s Secrets) Format(f fmt.State, _ rune) { _, _ = f.Write([]byte(s.String())) }

// LogValue keeps the secrets out of logs.
func (s Secrets) LogValue() slog.Value { return slog.StringValue(s.String()) }

// MarshalText keeps the secrets out of all encodings.
func (s Secrets) MarshalText() ([]byte, error) { return []byte(s.String()), nil }
