package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
)

// execFlag makes testreport start a test binary for `go test -exec`. Its value is a file with a -skip pattern for each
// package's directory, because go test has only one pattern for all packages.
const execFlag = "--exec-with-skips"

// A plan divides the tests of the second stage.
type plan struct {
	// packages holds the import paths of the packages that have tests to run.
	packages []string
	// due holds the tests that must run.
	due []testID
	// omitted holds the other tests, with the result leftOut or excluded.
	omitted results
	// skips holds the pattern of the tests that are left out, by their package's directory.
	skips map[string]string
}

// complete runs the second stage. Without a valid record in dir, it runs all tests. Package patterns must begin with "./".
func complete(dir string, args []string, w io.Writer) error {
	first, err := loadRecord(dir)
	if err != nil {
		fmt.Fprintln(w, "all tests run, because the first stage has no valid record:", err)
	}
	isPattern := func(arg string) bool { return strings.HasPrefix(arg, "./") }
	flags := slices.DeleteFunc(slices.Clone(args), isPattern)
	patterns := slices.DeleteFunc(slices.Clone(args), func(arg string) bool { return !isPattern(arg) })
	p, err := newPlan(first, flags, patterns)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(dir, 0o750); err != nil {
		return err
	}
	second, testErr := p.run(dir, flags, w)
	all := maps.Clone(p.omitted)
	maps.Copy(all, second)
	if err := errors.Join(testErr, all.save(filepath.Join(dir, secondResultsFile)), p.check(second)); err != nil {
		return err
	}
	counts := map[string]int{}
	for _, result := range p.omitted {
		counts[result]++
	}
	fmt.Fprintf(w, "all %d tests are accounted for: %d in this stage, %d passed in full in the first stage, %d excluded by -skip\n",
		len(p.due)+len(p.omitted), len(p.due), counts[leftOut], counts[excluded])
	return nil
}

// flagValue returns the value of a flag of `go test`, or "".
func flagValue(flags []string, name string) string {
	for i, flag := range flags {
		if value, ok := strings.CutPrefix(flag, name+"="); ok {
			return value
		}
		if flag == name && i+1 < len(flags) {
			return flags[i+1]
		}
	}
	return ""
}

// newPlan leaves out each test that has passed in full in the first stage, unless it is variable.
func newPlan(first results, flags, patterns []string) (plan, error) {
	p := plan{omitted: results{}, skips: map[string]string{}}
	skip, err := regexp.Compile(flagValue(flags, "-skip"))
	if err != nil {
		return p, fmt.Errorf("parse -skip: %w", err)
	}
	untagged, err := listPackages("", patterns)
	if err != nil {
		return p, err
	}
	tagged, err := listPackages(flagValue(flags, "-tags"), patterns)
	if err != nil {
		return p, err
	}
	variable, err := variableSymbols(untagged, tagged)
	if err != nil {
		return p, err
	}
	full := first.passedInFull()
	for _, pkg := range tagged {
		if pkg.DepOnly {
			continue
		}
		names, err := pkg.tests()
		if err != nil {
			return p, err
		}
		var repeated []string
		dueBefore := len(p.due)
		for _, name := range names {
			switch id := (testID{pkg.ImportPath, name}); {
			case full[id] && !variable[testSymbol(id.pkg, name)] && !variable[testSymbol(id.pkg, "TestMain")]:
				p.omitted[id] = leftOut
				repeated = append(repeated, name)
			case skip.String() != "" && skip.MatchString(name):
				p.omitted[id] = excluded
			default:
				p.due = append(p.due, id)
			}
		}
		if len(p.due) > dueBefore {
			p.packages = append(p.packages, pkg.ImportPath)
		}
		if len(repeated) > 0 {
			p.skips[pkg.Dir] = "^(" + strings.Join(repeated, "|") + ")$"
		}
	}
	return p, nil
}

// run runs the tests that are due. It writes the file for execFlag to dir.
func (p plan) run(dir string, flags []string, w io.Writer) (results, error) {
	if len(p.packages) == 0 {
		return nil, nil
	}
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	path, err := filepath.Abs(filepath.Join(dir, "skips.json"))
	if err != nil {
		return nil, err
	}
	skips, err := json.Marshal(p.skips)
	if err != nil {
		return nil, err
	}
	if err := os.WriteFile(path, skips, 0o600); err != nil {
		return nil, err
	}
	wrapper := fmt.Sprintf(`-exec="%s" "%s=%s"`, self, execFlag, path)
	return goTest(slices.Concat([]string{wrapper}, flags, p.packages), w)
}

// maxListed is the number of missing tests that an error names. After a build error, all tests of a package are missing.
const maxListed = 20

// check returns an error if a test that was due has no result.
func (p plan) check(second results) error {
	var missing []string
	for _, id := range p.due {
		if second[id] == "" || second[id] == unfinished {
			missing = append(missing, id.pkg+" "+id.name)
		}
	}
	if len(missing) > 0 {
		return fmt.Errorf("%d tests have run in full in neither stage:\n%s", len(missing), strings.Join(missing[:min(len(missing), maxListed)], "\n"))
	}
	return nil
}

// execTestBinary replaces this process with a test binary, and adds the package's pattern to the binary's -test.skip.
func execTestBinary(skipsPath string, command []string) error {
	text, err := os.ReadFile(skipsPath)
	if err != nil {
		return err
	}
	var skips map[string]string
	if err := json.Unmarshal(text, &skips); err != nil {
		return fmt.Errorf("parse %s: %w", skipsPath, err)
	}
	dir, err := os.Getwd()
	if err != nil {
		return err
	}
	if pattern := skips[dir]; pattern != "" {
		if given := flagValue(command, "-test.skip"); given != "" {
			pattern += "|" + given
		}
		command = append(command, "-test.skip="+pattern) // The last value of a flag counts.
	}
	return syscall.Exec(command[0], command, os.Environ())
}
