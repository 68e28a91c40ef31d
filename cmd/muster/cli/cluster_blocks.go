package cli

import (
	"github.com/urfave/cli/v2"

	"github.com/muster-metrics/muster/api/blocks"
	"github.com/muster-metrics/muster/cmd/muster/cli/display"
)

func clusterBlocks(std stdio) *cli.Command {
	return &cli.Command{
		Name:  "blocks",
		Usage: "show which nodes have blocks that are not uploaded yet, and why",
		Action: func(c *cli.Context) error {
			return sendAndPrint(c, std, getRequest("/api/v1/blocks"), std.blocks)
		},
	}
}

// blocks prints a table of each node's blocks, followed by any bucket errors.
func (s stdio) blocks(a blocks.Answer) {
	rows := make([][]string, 0, len(a.Nodes))
	for _, n := range a.Nodes {
		row := []string{n.Node, display.Count(float64(n.LocalBlocks)), size(n.LocalBytes), "no bucket", "-", "-", "-", "-"}
		if n.Bucket {
			row = append(row[:3], display.Count(float64(n.UploadedBlocks)), size(n.UploadedBytes), display.Count(float64(n.NotUploaded)), dash(n.OldestNotUploaded), dash(n.LastUpload))
		}
		rows = append(rows, row)
	}
	s.table([]string{"NODE", "BLOCKS", "DISK", "IN BUCKET", "SIZE", "WAITING", "OLDEST ENDS", "LAST UPLOAD"}, rows)
	for _, n := range a.Nodes {
		if n.Error != "" {
			s.printf("! %s: bucket requests have been failing since %s: %s\n", n.Node, n.FailingSince, n.Error)
		}
	}
	s.missing(a.Missing)
}
