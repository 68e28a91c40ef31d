package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"net/url"
	"os"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/urfave/cli/v2"

	"github.com/muster-metrics/muster/api/admin"
	"github.com/muster-metrics/muster/cluster/backup"
	"github.com/muster-metrics/muster/cluster/state"
)

const snapshotPath = "/api/v1/snapshot"

func snapshotCommand(std stdio) *cli.Command {
	return &cli.Command{
		Name:        "snapshot",
		Usage:       "save, inspect and restore the control state",
		Subcommands: []*cli.Command{snapshotSave(std), snapshotInspect(std), snapshotRestore(std)},
	}
}

// snapshotFile describes a snapshot file in the JSON output.
type snapshotFile struct {
	File   string `json:"file"`
	Size   int64  `json:"size"`
	SHA256 string `json:"sha256"`
	state.ArchiveHeader
}

func describeSnapshot(file string, a *state.Archive) snapshotFile {
	return snapshotFile{file, a.Size, a.SHA256, a.Header}
}

func snapshotSave(std stdio) *cli.Command {
	return &cli.Command{
		Name:      "save",
		Usage:     "save the latest control state to a file and verify it; includes token hashes but no keys",
		ArgsUsage: "FILE",
		Flags:     []cli.Flag{&cli.BoolFlag{Name: "stale", Usage: "save this node's local state without contacting the leader"}},
		Action: func(c *cli.Context) error {
			file := c.Args().First()
			if _, err := os.Lstat(file); !errors.Is(err, fs.ErrNotExist) {
				return &failure{Code: exitConflict, Text: file + " already exists", Next: "choose another file name, or move the existing file"}
			}
			cl, err := newClient(c)
			if err != nil {
				return err
			}
			ctx, cancel := context.WithTimeout(c.Context, commandTimeout)
			defer cancel()
			q := url.Values{}
			if c.Bool("stale") {
				q.Set("consistency", "local")
			}
			a, err := backup.SaveArchive(file, func(w io.Writer) error {
				return cl.copy(ctx, request{method: http.MethodGet, path: snapshotPath, query: q}, w)
			})
			if err != nil {
				return suggestStale(err)
			}
			if wantsJSON(c) {
				return std.json(describeSnapshot(file, a))
			}
			std.printf("%s  %s  revision %d  index %d  term %d  sha256 %s  verified\n", file, humanize.IBytes(uint64(a.Size)),
				a.Header.Revision, a.Header.Index, a.Header.Term, a.SHA256)
			if a.Header.Local {
				std.notef("this is the local state of %s; it may be stale, because the leader was not contacted\n", a.Header.Node)
			}
			return nil
		},
	}
}

// suggestStale adds a hint about --stale to an error caused by a missing leader.
func suggestStale(err error) error {
	var f *failure
	if errors.As(err, &f) && f.Code == exitNoLeader {
		f.Next = "repeat the command with --stale to save this node's local state"
	}
	return err
}

// snapshotContent is the output of `snapshot inspect -o json`.
type snapshotContent struct {
	snapshotFile
	Members    []string `json:"members"`
	Rings      []string `json:"rings"`
	Tenants    int      `json:"tenants"`
	Tombstones int      `json:"tombstones"`
	Tokens     int      `json:"tokens"`
	Events     int      `json:"events"`
	RuleFiles  int      `json:"rule_files,omitempty"`
}

func snapshotInspect(std stdio) *cli.Command {
	return &cli.Command{
		Name:      "inspect",
		Usage:     "verify a snapshot file and show its contents; needs no server",
		ArgsUsage: "FILE",
		Action: func(c *cli.Context) error {
			file := c.Args().First()
			a, err := backup.OpenArchive(file)
			if err != nil {
				return err
			}
			content := contentOf(file, a)
			if wantsJSON(c) {
				return std.json(content)
			}
			std.snapshot(content)
			return nil
		},
	}
}

func contentOf(file string, a *state.Archive) snapshotContent {
	st := a.State
	in := snapshotContent{
		snapshotFile: describeSnapshot(file, a), Members: []string{}, Rings: []string{},
		Tenants: st.TenantCount(), Tombstones: st.TombstoneCount(), Tokens: len(st.Tokens()), Events: len(st.Events(0)),
	}
	for _, m := range st.Members() {
		in.Members = append(in.Members, m.GetName())
	}
	for _, r := range st.Rings() {
		in.Rings = append(in.Rings, r.Spec.GetName())
	}
	for _, id := range st.RuleTenants() {
		in.RuleFiles += len(st.RuleFiles(id))
	}
	return in
}

func (s stdio) snapshot(in snapshotContent) {
	s.table([]string{"CLUSTER", "ID", "INCARNATION", "REVISION", "INDEX", "TERM", "TAKEN", "ON", "VERSION"}, [][]string{{
		in.Cluster, in.ID, fmt.Sprint(in.Incarnation), fmt.Sprint(in.Revision), fmt.Sprint(in.Index), fmt.Sprint(in.Term),
		in.Time.Format(time.RFC3339), in.Node, dash(in.Version),
	}})
	s.table([]string{"MEMBERS", "RINGS", "TENANTS", "DELETED TENANTS", "TOKENS", "EVENTS"}, [][]string{{
		list(in.Members, "none"), list(in.Rings, "none"), fmt.Sprint(in.Tenants), fmt.Sprint(in.Tombstones),
		fmt.Sprintf("%d (hashes)", in.Tokens), fmt.Sprint(in.Events),
	}})
	if in.RuleFiles > 0 {
		s.printf("%s\n", state.Plural(in.RuleFiles, "rule file"))
	}
	s.printf("%s, complete, sha256 %s\n", humanize.IBytes(uint64(in.Size)), in.SHA256)
	if in.Local {
		s.printf("this was the local state of %s; it may have been stale, because the leader was not contacted\n", in.Node)
	}
}

func snapshotRestore(std stdio) *cli.Command {
	return &cli.Command{
		Name:      "restore",
		Usage:     "atomically restore tenants, rules, rings and settings; members and slots are unchanged",
		ArgsUsage: "FILE",
		Flags: []cli.Flag{
			dryRunFlag(), // this command has no --if-version flag, because each restored object has its own version
			&cli.BoolFlag{Name: "prune", Usage: "delete tenants, with their samples, and tenant tokens, rule namespaces and rings that are not in the snapshot"},
			&cli.BoolFlag{Name: "keep-tokens", DefaultText: "true for this cluster's snapshots", Usage: "leave the access settings and the tokens of operators and existing tenants as they are; with =false, revoked tokens become valid again"},
			&cli.StringFlag{Name: "confirm", Usage: "this cluster's name, to confirm restoring another cluster's snapshot"},
		},
		Action: func(c *cli.Context) error {
			file := c.Args().First()
			a, f, err := openSnapshot(file)
			if err != nil {
				return err
			}
			defer f.Close()
			r := withChangeFlags(c, request{method: http.MethodPost, path: snapshotPath, query: queryOf(c, "prune", "keep-tokens", "confirm"), stream: f})
			return sendAndWarn(c, std, r, func(answer admin.Restored) { std.restored(a.Header, answer) })
		},
	}
}

// maxShownChanges limits how many changes `snapshot restore` prints.
const maxShownChanges = 50

func (s stdio) restored(h state.ArchiveHeader, a admin.Restored) {
	for i, o := range a.Changes {
		if i == maxShownChanges {
			s.printf("… and %d more; -o json shows all\n", len(a.Changes)-i)
			break
		}
		line := strings.TrimSpace(fmt.Sprintf("%s %s %s", o.Change, o.Kind, o.Name))
		if o.Detail != "" {
			line += ": " + o.Detail
		}
		s.printf("%s\n", line)
	}
	for _, n := range a.Notes {
		s.printf("note: %s\n", n)
	}
	if len(a.Changes) == 0 {
		s.printf("nothing to restore: the cluster already has everything in the snapshot of %s\n", h.Time.Format(time.RFC3339))
		return
	}
	s.changed(fmt.Sprintf("restored %d objects from the snapshot of %s, revision %d", len(a.Changes), h.Time.Format(time.RFC3339), h.Revision), a.Outcome)
}
