package main

import (
	"archive/tar"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"strings"
	"time"
)

const manifestType = "application/vnd.oci.image.manifest.v1+json"

// object is a JSON object.
type object map[string]any

// descriptor is an OCI content descriptor, which identifies a blob.
type descriptor struct {
	MediaType   string            `json:"mediaType"`
	Digest      string            `json:"digest"`
	Size        int               `json:"size"`
	Platform    object            `json:"platform,omitempty"`
	Annotations map[string]string `json:"annotations,omitempty"`
}

// path returns the blob's path in the archive.
func (d descriptor) path() string { return "blobs/" + strings.Replace(d.Digest, ":", "/", 1) }

// archive writes a tar archive. After the first error, which it stores in err, it ignores further
// writes.
type archive struct {
	to   *tar.Writer
	date time.Time
	err  error
}

func (a *archive) file(name string, content []byte) {
	a.add(tar.Header{Name: name, Mode: 0o644, Typeflag: tar.TypeReg}, content)
}

func (a *archive) folder(name string, mode int64, owner int) {
	a.add(tar.Header{Name: name + "/", Mode: mode, Typeflag: tar.TypeDir, Uid: owner, Gid: owner}, nil)
}

func (a *archive) add(h tar.Header, content []byte) {
	if a.err != nil {
		return
	}
	h.Size, h.ModTime = int64(len(content)), a.date
	if a.err = a.to.WriteHeader(&h); a.err == nil {
		_, a.err = a.to.Write(content)
	}
}

func (a *archive) blob(mediaType string, content []byte) descriptor {
	d := descriptor{MediaType: mediaType, Digest: digest(content), Size: len(content)}
	a.file(d.path(), content)
	return d
}

func digest(content []byte) string { return fmt.Sprintf("sha256:%x", sha256.Sum256(content)) }

// encode marshals v to JSON and panics on failure.
func encode(v any) []byte {
	text, err := json.Marshal(v)
	if err != nil {
		panic(err)
	}
	return text
}
