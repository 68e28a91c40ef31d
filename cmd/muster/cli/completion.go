package cli

import (
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/urfave/cli/v2"
)

func completionCommand(std stdio) *cli.Command {
	return &cli.Command{
		Name:        "completion",
		Usage:       "print a completion script for bash, zsh or fish",
		ArgsUsage:   "bash|zsh|fish",
		Description: "Load it with one of these commands:\n   source <(muster completion bash)\n   source <(muster completion zsh)\n   muster completion fish | source",
		Action: func(c *cli.Context) error {
			script, err := Completion(c.App, c.Args().First())
			if err != nil || c.NArg() != 1 {
				return usageError(errors.New("muster completion needs a shell: bash, zsh or fish"))
			}
			std.printf("%s", script)
			return nil
		},
	}
}

// Completion returns the completion script for app's commands in the given shell.
func Completion(app *cli.App, shell string) (string, error) {
	all := completions("", app.Commands, app.Flags)
	switch shell {
	case "bash":
		return bashCompletion(all), nil
	case "zsh":
		return zshCompletion(all), nil
	case "fish":
		return fishCompletion(all), nil
	default:
		return "", fmt.Errorf("unsupported shell %q", shell)
	}
}

// completion lists the subcommands and flags that may follow a command.
type completion struct {
	path  string // command path, such as "cluster status"; empty for muster itself
	words []string
}

// completions returns the completions of a command and, recursively, of its subcommands.
func completions(path string, commands []*cli.Command, flags []cli.Flag) []completion {
	at := completion{path: path}
	var below []completion
	for _, c := range commands {
		if c.Hidden {
			continue
		}
		at.words = append(at.words, c.Name)
		below = append(below, completions(strings.TrimSpace(path+" "+c.Name), c.Subcommands, c.Flags)...)
	}
	for _, f := range flags {
		at.words = append(at.words, "--"+f.Names()[0])
	}
	if path == "completion" {
		at.words = append(at.words, "bash", "zsh", "fish")
	}
	return append([]completion{at}, below...)
}

func bashCompletion(all []completion) string {
	var known []string
	var cases strings.Builder
	for _, v := range all {
		if v.path != "" {
			known = append(known, strconv.Quote(v.path))
		}
		fmt.Fprintf(&cases, "    %q) words=%q ;;\n", v.path, strings.Join(v.words, " "))
	}
	return `_muster() {
  local at="" words="" next i
  for ((i = 1; i < COMP_CWORD; i++)); do
    next="${at:+$at }${COMP_WORDS[i]}"
    case "$next" in
    ` + strings.Join(known, "|") + `) at="$next" ;;
    esac
  done
  case "$at" in
` + cases.String() + `  esac
  COMPREPLY=($(compgen -W "$words" -- "${COMP_WORDS[COMP_CWORD]}"))
  [ ${#COMPREPLY[@]} -gt 0 ] || COMPREPLY=($(compgen -f -- "${COMP_WORDS[COMP_CWORD]}"))
}
complete -F _muster muster
`
}

// zshCompletion returns a script that works both as an autoloaded zsh completion file and with
// `source`.
func zshCompletion(all []completion) string {
	return `#compdef muster
(( $+functions[compdef] )) || { autoload -U +X compinit && compinit }
autoload -U +X bashcompinit && bashcompinit
` + bashCompletion(all) + `[[ "${funcstack[1]}" != _muster ]] || _bash_complete -F _muster
`
}

func fishCompletion(all []completion) string {
	var out strings.Builder
	out.WriteString("function __muster_at\n  set -l at\n  for word in (commandline -opc)[2..]\n    switch \"$at $word\"\n      case")
	for _, v := range all[1:] {
		fmt.Fprintf(&out, " ' %s'", v.path)
		if !strings.Contains(v.path, " ") {
			continue
		}
		fmt.Fprintf(&out, " '%s'", v.path)
	}
	out.WriteString("\n        set at (string trim \"$at $word\")\n    end\n  end\n  test \"$at\" = \"$argv\"\nend\n")
	for _, v := range all {
		if len(v.words) > 0 {
			fmt.Fprintf(&out, "complete -c muster -n '__muster_at \"%s\"' -a '%s'\n", v.path, strings.Join(v.words, " "))
		}
	}
	return out.String()
}
