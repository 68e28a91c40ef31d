package usertext

import (
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"os"
	"strings"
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

func plainPEM(raw []byte) (out []byte, err error) {
	if text, err := Decode(raw); err == nil { // ignore decoding errors: comments between PEM blocks may use any encoding
		raw = text
	}
	const begin = "-----BEGIN "
	// Concatenated files may have byte-order marks in the middle, or no line break between them.
	parts := strings.Split(strings.ReplaceAll(string(raw), "\ufeff", ""), begin)
	for i, text := range parts[1:] {
		line := parts[i][strings.LastIndexByte(parts[i], '\n')+1:]
		if strings.HasPrefix(strings.TrimSpace(line), "#") { // skip PEM blocks that are commented out
			continue
		}
		block, _ := pem.Decode([]byte(begin + text))
		if block == nil {
			return nil, fmt.Errorf("is damaged: PEM block %d is incomplete", i+1)
		}
		if block.Type == "CERTIFICATE" {
			// Tolerate negative serial numbers: Go ignores such certificates, but public CA bundles
			// contain some.
			if _, err := x509.ParseCertificate(block.Bytes); err != nil && !strings.Contains(err.Error(), "negative serial") {
				return nil, fmt.Errorf("is damaged: PEM block %d: %w", i+1, err)
			}
		}
		out = append(out, pem.EncodeToMemory(block)...)
	}
	if out == nil {
		return nil, errNoPEM
	}
	return out, nil
}
