package cli

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"
	"github.com/xrash/smetrics"
)

// sortArgs reorders a command line into the order that urfave/cli expects: global flags, command,
// command flags, arguments. Users can therefore write them in any order. `muster help ring create`
// becomes `muster ring create --help`. It also resolves repeated flags, and records in the app what
// it has removed.
func sortArgs(app *cli.App, argv []string) ([]string, error) {
	var (
		names, args []string
		given       []givenFlag
		commands    = app.Commands
		command     *cli.Command
		help        bool
	)
	for i := 1; i < len(argv); i++ {
		word := argv[i]
		switch {
		case word == "--":
			args = append(args, argv[i+1:]...)
			i = len(argv)
		case len(word) < 2 || word[0] != '-':
			next := findCommand(commands, word)
			if next == nil && word == "help" && len(commands) > 0 {
				help = true
				continue
			}
			if next == nil || len(args) > 0 {
				args = append(args, word)
				continue
			}
			command, commands = next, next.Subcommands
			names = append(names, word)
		case word == "-h" || word == "--help":
			help = true
		case (word == "-v" || word == "--version") && command == nil:
			return []string{argv[0], "version"}, nil
		default:
			f, err := takeFlag(app, command, argv[i:])
			if err != nil {
				return nil, err
			}
			given = append(given, f)
			i += len(f.words) - 1
		}
	}
	path := strings.Join(append([]string{"muster"}, names...), " ")
	if len(args) > 0 && (command == nil || len(command.Subcommands) > 0) {
		err := fmt.Sprintf("%s has no command %q", path, args[0])
		if like := cmp.Or(suggestSubcommands(app.Commands, args[0]), similarCommand(commands, args[0])); like != "" {
			err += "; did you mean " + like + "?"
		}
		return nil, errors.New(err)
	}
	if help { // a help request overrides all other flags and arguments
		return slices.Concat(argv[:1], names, []string{"--help"}), nil
	}
	if command != nil {
		if err := checkArgs(path, command.ArgsUsage, args); err != nil {
			return nil, err
		}
	}
	globals, flags, typed := resolveFlags(path, given)
	app.Metadata = map[string]any{typedFlagsKey: typed}
	out := slices.Concat(argv[:1], globals, names, flags)
	if len(args) > 0 {
		out = append(append(out, "--"), args...)
	}
	return out, nil
}

// givenFlag is one occurrence of a flag on the command line.
type givenFlag struct {
	flag   cli.Flag
	words  []string // the flag, followed by its value if that is a separate word
	value  string
	global bool
}

// resolveFlags returns the words of the global flags and of the command's flags. A StringSliceFlag
// names several things, so it keeps all its occurrences; any other flag keeps only the last. A
// tenant field's flag with the value "default" is recorded instead of returned, because the flag's
// type may not accept a word.
func resolveFlags(path string, given []givenFlag) (globals, flags []string, typed typedFlags) {
	typed.path = path
	typed.given = given
	for i, g := range given {
		name := g.flag.Names()[0]
		same := func(other givenFlag) bool { return other.flag == g.flag }
		_, collects := g.flag.(*cli.StringSliceFlag)
		hasLater, hasEarlier := slices.ContainsFunc(given[i+1:], same), slices.ContainsFunc(given[:i], same)
		switch {
		case hasLater && !collects:
			if !hasEarlier {
				typed.repeated = append(typed.repeated, name)
			}
		case g.global:
			globals = append(globals, g.words...)
		case !hasLater && (!collects || !hasEarlier) && resetsTenantField(path, name, g.value):
			typed.reset = append(typed.reset, name)
		default:
			flags = append(flags, g.words...)
		}
	}
	return globals, flags, typed
}

// checkArgs checks the number of arguments against the command's usage string. "ID" and "ID
// TOKEN-ID" are required, "[NAME]" is optional, and "FIELD=VALUE ..." may be repeated.
func checkArgs(path, usage string, args []string) error {
	minArgs := len(strings.Fields(usage))
	maxArgs := minArgs
	switch {
	case strings.HasSuffix(usage, "..."):
		minArgs, maxArgs = 1, len(args)
	case strings.HasPrefix(usage, "["):
		minArgs = 0
	}
	switch {
	case len(args) < minArgs || minArgs > 0 && slices.Contains(args, ""):
		return fmt.Errorf("%s needs an argument: %s", path, usage)
	case len(args) > maxArgs:
		return fmt.Errorf("%s: unexpected argument %q", strings.TrimSpace(path+" "+usage), args[maxArgs])
	default:
		return nil
	}
}

// takeFlag returns the flag at the start of the given command-line words, followed by its value if
// the value is a separate word.
func takeFlag(app *cli.App, command *cli.Command, words []string) (givenFlag, error) {
	flag, value, hasValue := strings.Cut(words[0], "=")
	name := strings.TrimLeft(flag, "-")
	f, global := findFlag(flagsOf(command), name), false
	if f == nil {
		if f = findFlag(app.Flags, name); f == nil {
			return givenFlag{}, fmt.Errorf("unknown flag %s; put arguments that start with - after --", words[0])
		}
		global = true
	}
	if hasValue {
		value = normalizeValue(f, value)
		return givenFlag{f, []string{flag + "=" + value}, value, global}, nil
	}
	if _, isBool := f.(*cli.BoolFlag); isBool {
		return givenFlag{f, words[:1], "", global}, nil
	}
	if len(words) < 2 || isFlag(app, command, words[1]) {
		return givenFlag{}, fmt.Errorf("flag %s needs a value", words[0])
	}
	value = normalizeValue(f, words[1])
	return givenFlag{f, []string{words[0], value}, value, global}, nil
}

// isFlag reports whether a command-line word is a known flag, and therefore not the value of the
// preceding flag. For example, in `token create --role --data-dir d` the role is missing.
func isFlag(app *cli.App, command *cli.Command, word string) bool {
	name, found := strings.CutPrefix(word, "--")
	name, _, _ = strings.Cut(name, "=")
	return found && (findFlag(flagsOf(command), name) != nil || findFlag(app.Flags, name) != nil)
}

func flagsOf(command *cli.Command) []cli.Flag {
	if command == nil {
		return nil
	}
	return command.Flags
}

func findFlag(flags []cli.Flag, name string) cli.Flag {
	for _, f := range flags {
		if slices.Contains(f.Names(), name) {
			return f
		}
	}
	return nil
}

// similarCommand returns the command name closest to a mistyped word, within an edit distance of
// two, or "" if there is none.
func similarCommand(commands []*cli.Command, word string) string {
	best, distance := "", 3
	for _, c := range commands {
		if d := smetrics.WagnerFischer(c.Name, word, 1, 1, 1); d < distance && d < len(word) {
			best, distance = c.Name, d
		}
	}
	return best
}

// suggestSubcommands searches all command groups for subcommands with the given name, to suggest
// `muster cluster status` for "status", for example. It returns "" if more than three groups have
// such a subcommand, as with "list".
func suggestSubcommands(groups []*cli.Command, word string) string {
	var found []string
	for _, g := range groups {
		if findCommand(g.Subcommands, word) != nil {
			found = append(found, fmt.Sprintf("`muster %s %s`", g.Name, word))
		}
	}
	if len(found) > 3 {
		return ""
	}
	return strings.Join(found, " or ")
}

func findCommand(commands []*cli.Command, name string) *cli.Command {
	for _, c := range commands {
		if c.HasName(name) {
			return c
		}
	}
	return nil
}
