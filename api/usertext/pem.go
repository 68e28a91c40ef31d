package usertext

import (
	"bytes"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"os"
	"regexp"
	"strings"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// ReadPEM reads a file with certificates or a key and returns its blocks as normalized PEM. It
// returns an error if there are no blocks or if a block is damaged, which Go's own parsers would
// silently skip.
func ReadPEM(name string) ([]byte, error) { return readPEM(name, plainPEM) }

// ReadCAs is like ReadPEM but requires at least one certificate.
func ReadCAs(name string) ([]byte, error) { return readPEM(name, CAs) }

// ReadPool reads CA certificates with ReadCAs and returns them as a pool.
func ReadPool(name string) (*x509.CertPool, error) {
	text, err := ReadCAs(name)
	if err != nil {
		return nil, err
	}
	pool := x509.NewCertPool()
	pool.AppendCertsFromPEM(text)
	return pool, nil
}

func readPEM(name string, parse func([]byte) ([]byte, error)) ([]byte, error) {
	raw, err := os.ReadFile(name)
	if err != nil {
		return nil, err
	}
	text, err := parse(raw)
	if err != nil {
		return nil, fmt.Errorf("%s %w", name, err)
	}
	return text, nil
}

var errNoCertificate = errors.New("contains no certificate: want PEM, which begins with -----BEGIN CERTIFICATE-----")

// CAs is like ReadCAs but takes the file's contents. Its error messages are written to follow the
// file name.
func CAs(raw []byte) ([]byte, error) {
	text, err := plainPEM(raw)
	if errors.Is(err, errNoPEM) || err == nil && !x509.NewCertPool().AppendCertsFromPEM(text) {
		return nil, errNoCertificate
	}
	return text, err
}

var errNoPEM = errors.New("contains no certificate or key: want PEM, which begins with -----BEGIN")

// pemStart matches the first line of a block that is not commented out.
var pemStart = regexp.MustCompile(`(?m)^[^#\n]*-----BEGIN `)

func plainPEM(raw []byte) (out []byte, err error) {
	text, _, err := transform.Bytes(unicode.BOMOverride(transform.Nop), raw) // comments between the blocks need not be UTF-8
	if err != nil {
		return nil, fmt.Errorf("is damaged: %w", err)
	}
	text = bytes.ReplaceAll(text, []byte("\ufeff"), nil) // joined files have further marks
	blocks := 0
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		blocks++
		if block.Type == "CERTIFICATE" {
			// Tolerate negative serial numbers: Go ignores such certificates, but public CA bundles
			// contain some.
			if _, err := x509.ParseCertificate(block.Bytes); err != nil && !strings.Contains(err.Error(), "negative serial") {
				return nil, fmt.Errorf("is damaged: PEM block %d: %w", blocks, err)
			}
		}
		out = append(out, pem.EncodeToMemory(block)...)
	}
	if begun := len(pemStart.FindAll(text, -1)); blocks < begun {
		return nil, fmt.Errorf("is damaged: %d of %d PEM blocks are incomplete, or do not start at the beginning of a line", begun-blocks, begun)
	}
	if out == nil {
		return nil, errNoPEM
	}
	return out, nil
}
