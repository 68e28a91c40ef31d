package testkit

import (
	"bytes"
	"compress/gzip"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/prometheus/prometheus/tsdb/wlog"
)

// FilesContaining returns the files below dir that contain text, either raw or after decompressing gzip files and
// the records of WALs, WBLs and checkpoints. It skips files that a running node removes meanwhile.
func FilesContaining(t testing.TB, dir, text string) (found []string) {
	t.Helper()
	files := os.DirFS(dir)
	err := fs.WalkDir(files, ".", func(name string, entry fs.DirEntry, err error) error {
		var content []byte
		if err == nil && entry.Type().IsRegular() {
			content, err = fs.ReadFile(files, name)
		}
		if path := filepath.Join(dir, name); contains(path, content, []byte(text)) {
			found = append(found, path)
		}
		if errors.Is(err, fs.ErrNotExist) && name != "." {
			return nil
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return found
}

func contains(path string, content, text []byte) bool {
	if folder, _, _ := strings.Cut(filepath.Base(filepath.Dir(path)), "."); folder == "wal" || folder == "wbl" || folder == "checkpoint" {
		for r := wlog.NewReader(bytes.NewReader(content)); r.Next(); {
			if bytes.Contains(r.Record(), text) {
				return true
			}
		}
	} else if r, err := gzip.NewReader(bytes.NewReader(content)); err == nil {
		content, _ = io.ReadAll(r) // a truncated file is searched as far as it is readable
	}
	return bytes.Contains(content, text)
}
