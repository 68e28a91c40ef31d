package main

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"encoding/pem"
	"errors"
	"fmt"
	"os"
	"strings"

	"golang.org/x/crypto/x509roots/fallback/bundle"
)

const (
	userID  = 65532 // non-root user; Kubernetes' runAsNonRoot requires a numeric ID
	dataDir = "/var/lib/muster"
	program = "/usr/bin/muster"
)

// layer returns the image's gzipped file system layer and the digest of the uncompressed layer.
func (i image) layer() (packed []byte, contentHash string, err error) {
	binary, err := os.ReadFile(i.binary)
	if err != nil {
		return nil, "", err
	}
	var content bytes.Buffer
	a := &archive{to: tar.NewWriter(&content), date: i.date}
	a.folder("tmp", 0o1777, 0)
	for _, path := range []string{"etc", "etc/ssl", "etc/ssl/certs", "usr", "usr/bin", "var", "var/lib"} {
		a.folder(path, 0o755, 0)
	}
	// A new volume inherits the owner and mode of its mount point.
	a.folder(strings.TrimPrefix(dataDir, "/"), 0o700, userID)
	a.file("etc/passwd", fmt.Appendf(nil, "root:x:0:0:root:/:/sbin/nologin\nmuster:x:%d:%d:muster:%s:/sbin/nologin\n", userID, userID, dataDir))
	a.file("etc/group", fmt.Appendf(nil, "root:x:0:\nmuster:x:%d:\n", userID))
	a.file("etc/ssl/certs/ca-certificates.crt", authorities())
	a.add(tar.Header{Name: strings.TrimPrefix(program, "/"), Mode: 0o755, Typeflag: tar.TypeReg}, binary)
	if err := errors.Join(a.err, a.to.Close()); err != nil {
		return nil, "", err
	}
	var out bytes.Buffer
	w := gzip.NewWriter(&out)
	_, err = w.Write(content.Bytes())
	err = errors.Join(err, w.Close())
	return out.Bytes(), digest(content.Bytes()), err
}

// authorities returns Mozilla's root certificates as PEM, for TLS connections to buckets. It omits
// roots with trust constraints, which PEM cannot express.
func authorities() []byte {
	var out bytes.Buffer
	for root := range bundle.Roots() {
		if root.Constraint == nil {
			_ = pem.Encode(&out, &pem.Block{Type: "CERTIFICATE", Bytes: root.Certificate}) // Writing to a buffer cannot fail.
		}
	}
	return out.Bytes()
}
