// Command image writes a container image of muster as an OCI archive, without a container engine.
// The archive also has the index that `docker load` reads.
package main

import (
	"archive/tar"
	"cmp"
	"errors"
	"flag"
	"fmt"
	"log"
	"os"
	"strconv"
	"time"
)

func main() {
	log.SetFlags(0)
	var i image
	flag.StringVar(&i.binary, "binary", "", "`path` to the muster binary")
	flag.StringVar(&i.arch, "arch", "amd64", "GOARCH of the binary")
	flag.StringVar(&i.version, "version", "dev", "version of the binary, used as the image tag")
	out := flag.String("out", "muster.tar", "output `file`")
	flag.Parse()
	seconds, err := strconv.ParseInt(cmp.Or(os.Getenv("SOURCE_DATE_EPOCH"), "0"), 10, 64)
	if err == nil {
		i.date = time.Unix(seconds, 0).UTC()
		err = i.write(*out)
	}
	if err != nil {
		log.Fatal(err)
	}
}

// image holds the parameters of a container image.
type image struct {
	binary, arch, version string
	date                  time.Time // fixed timestamp for all content, which makes the image reproducible
}

// write writes the OCI archive: the blobs, named by digest, and the index files that refer to them.
func (i image) write(path string) (err error) {
	layer, contentHash, err := i.layer()
	if err != nil {
		return err
	}
	f, err := os.Create(path)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	a := &archive{to: tar.NewWriter(f), date: i.date}
	config := a.blob("application/vnd.oci.image.config.v1+json", encode(i.config(contentHash)))
	content := a.blob("application/vnd.oci.image.layer.v1.tar+gzip", layer)
	manifest := a.blob(manifestType, encode(object{
		"schemaVersion": 2, "mediaType": manifestType, "config": config, "layers": []descriptor{content},
	}))
	name := "muster:" + i.version
	manifest.Platform = object{"os": "linux", "architecture": i.arch}
	manifest.Annotations = map[string]string{"org.opencontainers.image.ref.name": i.version, "io.containerd.image.name": "docker.io/library/" + name}
	a.file("oci-layout", encode(object{"imageLayoutVersion": "1.0.0"}))
	a.file("index.json", encode(object{"schemaVersion": 2, "mediaType": "application/vnd.oci.image.index.v1+json", "manifests": []descriptor{manifest}}))
	a.file("manifest.json", encode([]object{{"Config": config.path(), "RepoTags": []string{name}, "Layers": []string{content.path()}}}))
	if err := errors.Join(a.err, a.to.Close()); err != nil {
		return fmt.Errorf("write %s: %w", path, err)
	}
	return nil
}

// config returns the image configuration. Healthcheck is a Docker extension to OCI, which engines
// that do not support it ignore.
func (i image) config(layer string) object {
	return object{
		"created": i.date, "architecture": i.arch, "os": "linux",
		"rootfs":  object{"type": "layers", "diff_ids": []string{layer}},
		"history": []object{{"created": i.date, "created_by": "make image"}},
		"config": object{
			"User":         fmt.Sprintf("%d:%d", userID, userID),
			"Env":          []string{"PATH=/usr/bin", "MUSTER_DATA_DIR=" + dataDir},
			"Entrypoint":   []string{program},
			"Cmd":          []string{"server"},
			"WorkingDir":   "/",
			"Volumes":      object{dataDir: object{}},
			"ExposedPorts": object{"10901/tcp": object{}, "10902/tcp": object{}, "19291/tcp": object{}, "19391/tcp": object{}},
			"Labels":       map[string]string{"org.opencontainers.image.title": "muster", "org.opencontainers.image.version": i.version, "org.opencontainers.image.licenses": "Apache-2.0"},
			"Healthcheck": object{
				"Test":     []string{"CMD", program, "health"},
				"Interval": 30 * time.Second, "Timeout": 10 * time.Second, "StartPeriod": time.Minute, "Retries": 3,
			},
		},
	}
}
