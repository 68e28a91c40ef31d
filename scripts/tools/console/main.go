// The console tool bundles the web console's JavaScript libraries into api/console/web/lib:
//
//	go -C scripts/tools/console run . --out ../../../api/console/web/lib
//
// With --check, it only checks the console's own modules for syntax and import errors.
//
// The libraries come from node_modules, which `npm ci` installs from package-lock.json. Each .js
// file in this directory becomes one bundle. LICENSES.txt has the licenses of all bundled packages.
package main

import (
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"github.com/evanw/esbuild/pkg/api"
)

const font = "@fontsource-variable/inter"

func main() {
	out := flag.String("out", "", "output directory")
	page := flag.String("check", "", "entry module to check, including everything it imports")
	flag.Parse()
	do := func() error { return bundle(*out) }
	if *page != "" {
		do = func() error { return check(*page) }
	}
	if err := do(); err != nil {
		fmt.Fprintln(os.Stderr, "console:", err)
		os.Exit(1)
	}
}

func check(page string) error {
	result := api.Build(api.BuildOptions{
		EntryPoints: []string{page}, Outdir: "unused", Bundle: true, Splitting: true, Format: api.FormatESModule, LogLevel: api.LogLevelWarning,
	})
	if n := len(result.Errors) + len(result.Warnings); n > 0 {
		return fmt.Errorf("%d errors and warnings", n)
	}
	return nil
}

// bundle writes the libraries, the font and their licenses to out.
func bundle(out string) error {
	entries, err := filepath.Glob("*.js")
	if err != nil {
		return err
	}
	result := api.Build(api.BuildOptions{
		EntryPoints: entries, Outdir: out, Bundle: true, Write: true, Format: api.FormatESModule, Target: api.ES2022, Metafile: true,
		MinifyWhitespace: true, MinifyIdentifiers: true, MinifySyntax: true, LegalComments: api.LegalCommentsNone, LogLevel: api.LogLevelWarning,
	})
	if len(result.Errors) > 0 {
		return fmt.Errorf("%d errors", len(result.Errors))
	}
	packages, err := packagesOf(result.Metafile)
	if err != nil {
		return err
	}
	text, err := licenses(append(packages, font))
	if err != nil {
		return err
	}
	if err := os.WriteFile(filepath.Join(out, "LICENSES.txt"), []byte(text), 0o644); err != nil {
		return err
	}
	return writeFont(filepath.Join(out, "inter.woff2"))
}

// writeFont writes the font, reduced by font.mjs, to path.
func writeFont(path string) error {
	subset := exec.Command("node", "font.mjs")
	subset.Stderr = os.Stderr
	letters, err := subset.Output()
	if err != nil {
		return fmt.Errorf("node font.mjs: %w", err)
	}
	return os.WriteFile(path, letters, 0o644)
}

// packagesOf returns the names of the npm packages that the bundles contain.
func packagesOf(metafile string) (names []string, err error) {
	var meta struct{ Inputs map[string]any }
	if err := json.Unmarshal([]byte(metafile), &meta); err != nil {
		return nil, err
	}
	for path := range meta.Inputs {
		rest, ok := strings.CutPrefix(path, "node_modules/")
		if !ok {
			continue
		}
		parts := strings.Split(rest, "/")
		name := parts[0]
		if strings.HasPrefix(name, "@") {
			name += "/" + parts[1]
		}
		names = append(names, name)
	}
	slices.Sort(names)
	return slices.Compact(names), nil
}

// licenses lists each package with its version and license text.
func licenses(packages []string) (string, error) {
	var out strings.Builder
	out.WriteString("The console contains these packages.\n")
	for _, name := range packages {
		var about struct{ Version, License string }
		raw, err := os.ReadFile(filepath.Join("node_modules", name, "package.json"))
		if err == nil {
			err = json.Unmarshal(raw, &about)
		}
		if err != nil {
			return "", err
		}
		fmt.Fprintf(&out, "\n\n%s %s (%s)\n\n", name, about.Version, about.License)
		files, err := filepath.Glob(filepath.Join("node_modules", name, "LICEN[SC]E*"))
		if err != nil {
			return "", err
		}
		if len(files) == 0 {
			return "", fmt.Errorf("%s has no license file", name)
		}
		terms, err := os.ReadFile(files[0])
		if err != nil {
			return "", err
		}
		out.WriteString(strings.TrimSpace(strings.ReplaceAll(string(terms), "\r\n", "\n")) + "\n")
	}
	return out.String(), nil
}
