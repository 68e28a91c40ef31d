package main

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
)

// The files of a record. A line of results has the result, the package and the test, separated by tabs.
const (
	firstResultsFile  = "test.tsv"
	secondResultsFile = "test-all.tsv"
	// fingerprintFile is written last and removed first, so that an interrupted stage leaves no valid record.
	fingerprintFile = "fingerprint"
)

// The results of a test. The first three are actions of `go test -json`.
const (
	passed  = "pass"
	failed  = "fail"
	skipped = "skip"
	// unfinished is the result of a test that has started, but was ended by a panic or a timeout.
	unfinished = "unfinished"
	// leftOut is the result in the second stage of a test that the first stage has run in full.
	leftOut = "left-out"
	// excluded is the result in the second stage of a test that matches the caller's -skip.
	excluded = "excluded"
)

// A testID names a test or a subtest. An empty name stands for the whole package.
type testID struct{ pkg, name string }

// results holds the result of each test, subtest and package of one stage.
type results map[testID]string

// add records an event. If a test runs several times, its first skip or failure counts.
func (r results) add(e event) {
	id := testID{e.Package, e.Test}
	if e.Package == "" || r[id] == failed || r[id] == skipped {
		return
	}
	switch e.Action {
	case "run":
		r[id] = unfinished
	case passed, failed, skipped:
		r[id] = e.Action
	}
}

// passedInFull returns the top-level tests that have passed with all their subtests, in a package that has passed.
func (r results) passedInFull() map[testID]bool {
	full := map[testID]bool{}
	for id := range r {
		if id.name != "" && !strings.Contains(id.name, "/") && r[testID{pkg: id.pkg}] == passed {
			full[id] = true
		}
	}
	for id, result := range r {
		if result != passed {
			top, _, _ := strings.Cut(id.name, "/")
			delete(full, testID{id.pkg, top})
		}
	}
	return full
}

func (r results) save(path string) error {
	lines := make([]string, 0, len(r))
	for id, result := range r {
		lines = append(lines, result+"\t"+id.pkg+"\t"+id.name+"\n")
	}
	slices.Sort(lines)
	return os.WriteFile(path, []byte(strings.Join(lines, "")), 0o600)
}

// runAndRecord runs the first stage, and replaces the record in dir.
func runAndRecord(dir string, args []string, w io.Writer) error {
	if err := os.MkdirAll(dir, 0o750); err != nil {
		return err
	}
	for _, name := range []string{fingerprintFile, firstResultsFile, secondResultsFile} {
		if err := os.RemoveAll(filepath.Join(dir, name)); err != nil {
			return err
		}
	}
	source, err := fingerprint()
	if err != nil {
		fmt.Fprintln(w, "the results are not recorded:", err)
		_, err = goTest(args, w)
		return err
	}
	all, testErr := goTest(args, w)
	if err := all.save(filepath.Join(dir, firstResultsFile)); err != nil {
		return errors.Join(testErr, err)
	}
	return errors.Join(testErr, os.WriteFile(filepath.Join(dir, fingerprintFile), []byte(source), 0o600))
}

// loadRecord returns the results of the first stage. It fails unless that stage has tested the current source.
func loadRecord(dir string) (results, error) {
	recorded, err := os.ReadFile(filepath.Join(dir, fingerprintFile))
	if err != nil {
		return nil, err
	}
	current, err := fingerprint()
	if err != nil {
		return nil, err
	}
	if string(recorded) != current {
		return nil, errors.New("the source or the Go version has changed since the first stage began")
	}
	path := filepath.Join(dir, firstResultsFile)
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	all := results{}
	for line := range strings.Lines(string(text)) {
		fields := strings.Split(strings.TrimSuffix(line, "\n"), "\t")
		if len(fields) != 3 {
			return nil, fmt.Errorf("%s has the invalid line %q", path, line)
		}
		all[testID{fields[1], fields[2]}] = fields[0]
	}
	return all, nil
}

// fingerprint returns a hash of the Go version, and of the files below the working directory that Git does not ignore.
func fingerprint() (string, error) {
	listing, err := output("git", "ls-files", "-z", "--cached", "--others", "--exclude-standard")
	if err != nil {
		return "", err
	}
	hash := sha256.New()
	fmt.Fprintln(hash, runtime.Version())
	for name := range strings.FieldsFuncSeq(string(listing), func(r rune) bool { return r == 0 }) {
		content, err := os.ReadFile(name)
		if errors.Is(err, fs.ErrNotExist) { // Git lists a deleted file until the deletion is staged.
			continue
		}
		if err != nil {
			return "", err
		}
		fmt.Fprintf(hash, "%q %x\n", name, sha256.Sum256(content))
	}
	return fmt.Sprintf("%x\n", hash.Sum(nil)), nil
}
