package cli

import (
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/muster-metrics/muster/api/admin"
	"github.com/muster-metrics/muster/cluster/ruler/rulefile"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cmd/muster/cli/display"
)

func rulesApply(std stdio) *cli.Command {
	return &cli.Command{
		Name: "apply", Usage: "store rule files; atomic and idempotent", ArgsUsage: "[NAMESPACE=]FILE ...",
		Description: "Each file is a Prometheus rule file or a Kubernetes PrometheusRule, and replaces one namespace.\n" +
			"The namespace defaults to the file's field namespace, or to its base name without the extension. NAMESPACE=- reads stdin.\n" +
			"A file without content is refused if it would delete rules; a file with `groups: []` is not.\n" +
			"All rules of a tenant share one version, which `muster rules list --tenant ID` shows.",
		Flags: changeFlags(rulesTenantFlag(), &cli.BoolFlag{Name: "prune", Usage: "delete the tenant's other namespaces"}),
		Action: func(c *cli.Context) error {
			files, err := readRuleFiles(c.Args().Slice())
			if err != nil {
				return err
			}
			return changeRules(c, std, admin.RulesRequest{Files: files, Prune: c.Bool("prune")})
		},
	}
}

// splitRuleArgument parses [NAMESPACE=]FILE. The name of an existing file may contain "=".
func splitRuleArgument(arg string) (namespace, file string) {
	namespace, file, hasNamespace := strings.Cut(arg, "=")
	if _, err := os.Stat(arg); hasNamespace && err != nil {
		return namespace, file
	}
	return strings.TrimSuffix(filepath.Base(arg), filepath.Ext(arg)), arg
}

func readRuleFiles(args []string) (files []admin.RuleUpload, err error) {
	sources, usedStdin := map[string]string{}, false
	for _, arg := range args {
		namespace, file := splitRuleArgument(arg)
		if arg == "-" || file == "-" && usedStdin {
			return nil, usageError(errors.New("stdin needs exactly one namespace: write NAMESPACE=-"))
		}
		if info, err := os.Stat(file); err == nil && info.IsDir() {
			return nil, usageError(fmt.Errorf("%s is a directory: name its files, such as %s", file, filepath.Join(file, "*.yml")))
		}
		text, err := readFileOrStdin(file)
		switch {
		case err != nil:
			return nil, fmt.Errorf("read the rules: %w", err)
		case len(text) > state.MaxRuleFileBytes:
			return nil, usageError(fmt.Errorf("%s has %d bytes: want at most %d; split the file", file, len(text), state.MaxRuleFileBytes))
		case len(text) == 0 && file == "-": // the previous command of a pipeline has probably failed
			return nil, usageError(errors.New("stdin is empty: `muster rules delete` removes a namespace"))
		}
		parts := []rulefile.Part{{Namespace: namespace, Text: string(text)}}
		if arg == file {
			parts = rulefile.Split(string(text), namespace)
		}
		if file == "-" {
			usedStdin = true
			file = "stdin"
		}
		for _, p := range parts {
			if other, taken := sources[p.Namespace]; taken {
				return nil, usageError(fmt.Errorf("%s and %s both have the namespace %q: choose another with NAMESPACE=FILE", other, file, p.Namespace))
			}
			sources[p.Namespace] = file
			name := file
			if len(parts) > 1 { // line numbers count from the start of the part
				name = fmt.Sprintf("%s, within namespace %q", file, p.Namespace)
			}
			files = append(files, admin.RuleUpload{Namespace: p.Namespace, Text: &p.Text, Name: name})
		}
	}
	return files, nil
}

func changeRules(c *cli.Context, std stdio, body admin.RulesRequest) error {
	path, err := rulesPath(c)
	if err != nil {
		return err
	}
	r := withChangeFlags(c, request{method: http.MethodPut, path: path, body: body})
	return sendAndWarn(c, std, r, func(a admin.ChangedRules) { std.changedRules(c.String("tenant"), a) })
}

func (s stdio) changedRules(tenant string, a admin.ChangedRules) {
	if a.Unchanged {
		s.printf("the rules of tenant %s are unchanged\n", tenant)
		return
	}
	groups := func(sign string, names []string) {
		for _, name := range names {
			s.printf("  %s group %s\n", sign, display.Visible(name, ""))
		}
	}
	for _, n := range a.Namespaces {
		s.printf("%s namespace %s\n", n.Change, n.Namespace)
		groups("+", n.Added)
		groups("~", n.Changed)
		groups("-", n.Removed)
	}
	s.changed("changed the rules of tenant "+tenant, a.Outcome)
}
