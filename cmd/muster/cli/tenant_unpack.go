package cli

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/oklog/ulid/v2"
	"github.com/urfave/cli/v2"

	"github.com/muster-metrics/muster/cmd/muster/cli/display"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/blockdir"
	"github.com/muster-metrics/muster/tsdb/concat"
)

func tenantUnpack(std stdio) *cli.Command {
	return &cli.Command{
		Name: "unpack", Usage: "copy the blocks of a stopped node's tenant, or of its backup, as plain Prometheus blocks", ArgsUsage: "FROM TO",
		Description: "FROM is a directory in the data directory's tenants/. Repeating the command verifies the copies.",
		Action:      func(c *cli.Context) error { return unpackTenant(c, std, c.Args().Get(0), c.Args().Get(1)) },
	}
}

// unpacked is the result of tenant unpack.
type unpacked struct {
	Blocks  int    `json:"blocks"`
	New     int    `json:"new_blocks"`
	Samples uint64 `json:"samples"`
}

func unpackTenant(c *cli.Context, std stdio, from, to string) error {
	blocks, err := tsdb.BlocksIn(from)
	if err != nil {
		return err
	}
	if len(blocks) == 0 {
		return &failure{Code: exitFailed, Text: from + " has no blocks", Next: "name a tenant's directory, such as /var/lib/muster/tenants/web.7"}
	}
	if isWithin(to, from) {
		return &failure{Code: exitFailed, Text: to + " is within " + from, Next: "choose a directory outside the node's data"}
	}
	if err := os.MkdirAll(to, 0o700); err != nil {
		return err
	}
	if err := refuseOtherBlocks(to, blocks); err != nil {
		return err
	}
	var out unpacked
	for _, b := range blocks {
		if blockdir.Rulings.Is(b.BlockMeta) {
			warn(c, fmt.Sprintf("skipped block %s, which has the results of votes on conflicting values: the copies may have the outvoted values", b.ULID))
			continue
		}
		isNew, err := concat.Unpack(c.Context, b, to)
		if err != nil {
			return fmt.Errorf("unpack block %s: %w", b.ULID, err)
		}
		if isNew {
			out.New++
		}
		out.Blocks++
		out.Samples += b.Stats.NumSamples
	}
	if wantsJSON(c) {
		return std.json(out)
	}
	std.printf("%s has copies of the source's %d samples in %s, of which %d are new\n", to, out.Samples, display.Plural(out.Blocks, "plain block"), out.New)
	std.notef("these are one node's blocks, without its last hours and with deleted series that are not erased yet; `muster tenant export` reads a whole tenant\n")
	return nil
}

// refuseOtherBlocks fails if dir has a block, or an unfinished copy, that is not among the blocks. It removes nothing,
// because another program may have written that block.
func refuseOtherBlocks(dir string, blocks []blockdir.Block) error {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	var others []string
	for _, entry := range entries {
		name, _, _ := strings.Cut(entry.Name(), ".")
		id, err := ulid.ParseStrict(name)
		if err == nil && !slices.ContainsFunc(blocks, func(b blockdir.Block) bool { return b.ULID == id }) {
			others = append(others, entry.Name())
		}
	}
	if len(others) == 0 {
		return nil
	}
	return &failure{
		Code: exitFailed,
		Text: fmt.Sprintf("%s has %s that the source does not have: %s", dir, display.Plural(len(others), "block"), strings.Join(others, ", ")),
		Next: "choose an empty directory, or remove these blocks if they are earlier copies, which may have duplicate or deleted samples",
	}
}

// isWithin reports whether a path is dir or lies below it.
func isWithin(path, dir string) bool {
	path, _ = filepath.Abs(path) // without a working directory, creating the path fails
	dir, _ = filepath.Abs(dir)
	return strings.HasPrefix(path+string(filepath.Separator), dir+string(filepath.Separator))
}
