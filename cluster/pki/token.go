package pki

import (
	"crypto/rand"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/base32"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"regexp"
	"strings"
)

// Token prefixes.
const (
	clusterPrefix = "MUSTER1"
	tenantPrefix  = "MUSTERT1"
)

const (
	secretBytes = 24 // random bytes in a token's secret (192 bits)
	minSecret   = 22 // minimum secret length in characters (128 bits)
	maxToken    = 512
	idBytes     = 5
)

// ErrToken means that the input is not a valid token. Errors never quote the input.
var ErrToken = errors.New("not a token")

var (
	tokenID     = regexp.MustCompile(`^[A-Za-z0-9_-]{1,64}$`)
	tokenSecret = regexp.MustCompile(`^[A-Za-z0-9_-]+$`)
)

// Token is a bearer token. When printed or logged it shows its ID but not its secret. Text returns
// the full token.
type Token struct {
	ID string
	// CA identifies the cluster's CA. It is zero in a tenant's token.
	CA Fingerprint
	// secret is a pointer, so that printing a struct with the token in an unexported
	// field does not show it either.
	secret *string
}

// NewToken generates a token for a joining node or a user.
func NewToken(ca Fingerprint) (Token, error) {
	if ca == (Fingerprint{}) {
		return Token{}, errors.New("generate token: missing CA fingerprint")
	}
	return TokenFrom(ca, rand.Reader)
}

// ParseToken parses a token, ignoring surrounding white space. Errors wrap ErrToken and name the
// invalid part without quoting it.
func ParseToken(text string) (Token, error) {
	text = strings.TrimSpace(text)
	if text == "" {
		return Token{}, fmt.Errorf("%w: it is empty", ErrToken)
	}
	if len(text) > maxToken {
		return Token{}, fmt.Errorf("%w: %d characters, want at most %d", ErrToken, len(text), maxToken)
	}
	word, rest, _ := strings.Cut(text, ".")
	parts := strings.Split(rest, ".")
	switch {
	case word == clusterPrefix && len(parts) == 3:
		ca, err := ParseFingerprint(parts[0])
		if err != nil {
			return Token{}, fmt.Errorf("%w: %w", ErrToken, err)
		}
		if ca == (Fingerprint{}) {
			return Token{}, fmt.Errorf("%w: its CA hash is zero", ErrToken)
		}
		return checkToken(ca, parts[1], parts[2])
	case word == clusterPrefix:
		return Token{}, fmt.Errorf("%w: %d parts, want MUSTER1.<ca-hash>.<id>.<secret>; check that it was copied completely", ErrToken, len(parts)+1)
	case word == tenantPrefix && len(parts) == 2:
		return checkToken(Fingerprint{}, parts[0], parts[1])
	case word == tenantPrefix:
		return Token{}, fmt.Errorf("%w: %d parts, want MUSTERT1.<id>.<secret>; check that it was copied completely", ErrToken, len(parts)+1)
	default:
		return Token{}, fmt.Errorf("%w: it must start with MUSTER1 or MUSTERT1", ErrToken)
	}
}

// ParseClusterToken parses a node or user token and refuses a tenant token.
func ParseClusterToken(text string) (Token, error) {
	t, err := ParseToken(text)
	if err == nil && t.ForTenant() {
		return Token{}, fmt.Errorf("%w of this kind: got a tenant token (MUSTERT1), want MUSTER1.<ca-hash>.<id>.<secret>", ErrToken)
	}
	return t, err
}

func checkToken(ca Fingerprint, id, secret string) (Token, error) {
	if !tokenID.MatchString(id) {
		return Token{}, fmt.Errorf("%w: its ID must be 1 to 64 letters, digits, - or _", ErrToken)
	}
	if len(secret) < minSecret {
		return Token{}, fmt.Errorf("%w: its secret has %d characters, want at least %d; check that it was copied completely", ErrToken, len(secret), minSecret)
	}
	if !tokenSecret.MatchString(secret) {
		return Token{}, fmt.Errorf("%w: its secret contains invalid characters", ErrToken)
	}
	return Token{ID: id, CA: ca, secret: &secret}, nil
}

// IsTenantToken reports whether text has the prefix of a tenant token. It does not validate the
// rest.
func IsTenantToken(text string) bool { return strings.HasPrefix(text, tenantPrefix+".") }

// ContainsToken reports whether the prefix of any kind of token occurs in a text.
func ContainsToken(text string) bool {
	return strings.Contains(text, tenantPrefix+".") || strings.Contains(text, clusterPrefix+".")
}

// ForTenant reports whether t is a tenant token.
func (t Token) ForTenant() bool { return t.CA == (Fingerprint{}) }

// Text returns the full token, including the secret. It is shown once, to the user who created it.
func (t Token) Text() string {
	if t.secret == nil {
		return ""
	}
	return t.public() + "." + *t.secret
}

// Hash returns the hash of the token's text, as stored in the control state.
func (t Token) Hash() []byte { return Hash(t.Text()) }

func (t Token) public() string {
	if t.ForTenant() {
		return tenantPrefix + "." + t.ID
	}
	return clusterPrefix + "." + t.CA.String() + "." + t.ID
}

func (t Token) String() string { return t.public() + ".[redacted]" }

// Format keeps the secret out of all formatted output.
func (t Token) Format(s fmt.State, _ rune) { _, _ = s.Write([]byte(t.String())) }

// LogValue keeps the secret out of logs.
func (t Token) LogValue() slog.Value { return slog.StringValue(t.String()) }

// MarshalText keeps the secret out of all encodings.
func (t Token) MarshalText() ([]byte, error) { return []byte(t.String()), nil }

// Hash returns the SHA-256 of a token's text.
func Hash(text string) []byte {
	sum := sha256.Sum256([]byte(text))
	return sum[:]
}

// Matches reports whether hash equals Hash(text), comparing in constant time.
func Matches(hash []byte, text string) bool {
	return subtle.ConstantTimeCompare(hash, Hash(text)) == 1
}

// TokenFrom builds a token from the bytes of the given reader. The same bytes yield the same token,
// so a retried request gets the same response. A zero CA fingerprint yields a tenant token.
func TokenFrom(ca Fingerprint, random io.Reader) (Token, error) {
	raw := make([]byte, idBytes+secretBytes)
	if _, err := io.ReadFull(random, raw); err != nil {
		return Token{}, fmt.Errorf("generate token: %w", err)
	}
	text := base64.RawURLEncoding.EncodeToString(raw[idBytes:])
	return Token{
		ID:     strings.ToLower(base32.StdEncoding.WithPadding(base32.NoPadding).EncodeToString(raw[:idBytes])),
		CA:     ca,
		secret: &text,
	}, nil
}
