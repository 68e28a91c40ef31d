package usertext

import (
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"os"
	"strings"
)

// ReadPEM reads a file with certificates or a key, and returns its blocks as plain PEM. It is an error
// if there is no block, or if one is damaged: Go's own readers skip it silently.
func ReadPEM(name string) ([]byte, error) { return readPEM(name, plainPEM) }

// ReadCAs is ReadPEM for a file that must contain a certificate.
func ReadCAs(name string) ([]byte, error) { return readPEM(name, CAs) }

// ReadPool returns the certificates of ReadCAs as a pool.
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

var errNoCertificate = errors.New("holds no certificate: want PEM, which begins with -----BEGIN CERTIFICATE-----")

// CAs is ReadCAs for the content of a file. An error continues a sentence that names it.
func CAs(raw []byte) ([]byte, error) {
	text, err := plainPEM(raw)
	if errors.Is(err, errNoPEM) || err == nil && !x509.NewCertPool().AppendCertsFromPEM(text) {
		return nil, errNoCertificate
	}
	return text, err
}

var errNoPEM = errors.New("holds no certificate or key: want PEM, which begins with -----BEGIN")

func plainPEM(raw []byte) (out []byte, err error) {
	if text, err := Decode(raw); err == nil { // comments between the blocks may have any encoding
		raw = text
	}
	const begin = "-----BEGIN "
	// Files that were joined have byte-order marks in the middle, or no line break between them.
	parts := strings.Split(strings.ReplaceAll(string(raw), "\ufeff", ""), begin)
	for i, text := range parts[1:] {
		line := parts[i][strings.LastIndexByte(parts[i], '\n')+1:]
		if strings.HasPrefix(strings.TrimSpace(line), "#") { // the block is commented out
			continue
		}
		block, _ := pem.Decode([]byte(begin + text))
		if block == nil {
			return nil, fmt.Errorf("is damaged: PEM block %d is incomplete", i+1)
		}
		if block.Type == "CERTIFICATE" {
			// Public bundles have roots with such serial numbers, which Go does not use.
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
