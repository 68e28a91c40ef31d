package cli

import (
	"errors"
	"fmt"
	"net/http"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/muster-metrics/muster/api/admin"
	"github.com/muster-metrics/muster/cluster/entry"
)

func clusterRecover(std stdio) *cli.Command {
	return &cli.Command{
		Name:  "recover",
		Usage: "continue with the control state of this node after most voters were lost for good",
		Flags: []cli.Flag{
			&cli.BoolFlag{Name: "plan", Usage: "show what is left and what would be lost, but change nothing"},
			dryRunFlag(), // the same as --plan
			&cli.BoolFlag{Name: "as-sole-voter", Usage: "make this node the only voter; the others must join again"},
			&cli.StringFlag{Name: "confirm", Usage: "name of the cluster, as a confirmation"},
		},
		Action: func(c *cli.Context) error {
			plan := c.Bool("plan") || c.Bool("dry-run")
			switch {
			case plan == c.Bool("as-sole-voter") && !c.Bool("dry-run"):
				return usageError(errors.New("muster cluster recover needs --plan first, then --as-sole-voter --confirm NAME"))
			case !plan && c.String("confirm") == "":
				return usageError(errors.New("--as-sole-voter needs --confirm NAME, the name of the cluster that --plan shows"))
			}
			r := request{
				method: http.MethodPost, path: "/api/v1/cluster/recover", dryRun: plan,
				body: map[string]any{"as_sole_voter": c.Bool("as-sole-voter"), "confirm": c.String("confirm")},
			}
			return sendAndPrint(c, std, r, func(a admin.Recovery) {
				if a.Plan != nil {
					std.recoveryPlan(a.Plan)
				} else {
					std.recovered(a.Recovered)
				}
			})
		},
	}
}

// recoveryPlan prints how new the control state of each node is, what a recovery from
// this node would lose, and the command that does it.
func (s stdio) recoveryPlan(p *entry.RecoveryPlan) {
	rows := make([][]string, 0, len(p.Members))
	var unreachable []string
	for _, m := range p.Members {
		state, end, revision, incarnation := "answers", fmt.Sprintf("%d / %d", m.LastTerm, m.LastIndex), fmt.Sprint(m.Revision), fmt.Sprint(m.Incarnation)
		if !m.Answers {
			state, end, revision, incarnation = "unreachable", "-", "-", "-"
			unreachable = append(unreachable, m.Node)
		}
		role, note := "non-voter", ""
		if m.Voter {
			role = "voter"
		}
		switch {
		case m.Here && p.Refusal == "":
			note = "<- would become the only voter"
		case m.Here:
			note = "<- this node"
		case m.Node == p.Newest:
			note = "<- newest control state"
		}
		rows = append(rows, []string{m.Node, dash(m.Address), role, state, end, revision, incarnation, note})
	}
	s.table([]string{"NODE", "ADDRESS", "ROLE", "STATE", "LAST TERM/INDEX", "REVISION", "INCARNATION", "NOTE"}, rows)
	for _, m := range p.Members {
		if m.Why != "" {
			s.printf("%s is %s\n", m.Node, m.Why)
		}
		if m.WentBack != "" {
			s.printf("%s has no vote: %s\n", m.Node, m.WentBack)
		}
	}
	s.printf("possible loss: %s\n", p.Loss)
	if p.Refusal != "" {
		s.printf("refused: %s\n", p.Refusal)
		return
	}
	if len(unreachable) > 0 {
		s.printf("Make sure that %s are off and stay off: together they could still elect a leader.\n", strings.Join(unreachable, ", "))
		s.printf("If one returns, it is refused (incarnation %d) until it joins again. Its samples are kept.\n", p.Incarnation)
	}
	if p.NewCA {
		s.printf("%s does not have the CA's key, which only voters have: the cluster gets a new CA. Create operator tokens and readers' certificates again afterwards.\n", p.Node)
	}
	s.printf("next: muster cluster recover --as-sole-voter --confirm %s\n", p.Cluster)
}

func (s stdio) recovered(r *entry.RecoverResult) {
	s.printf("%s is the only voter of %s, incarnation %d, at revision %d. Its previous control state is kept in %s.\n", r.Node, r.Cluster, r.Incarnation, r.Revision, r.Backup)
	if len(r.Rejoin) == 0 {
		return
	}
	s.printf("Writes get 503 if their quorum needs %s. Let these nodes join again, each with its own token:\n", strings.Join(r.Rejoin, ", "))
	s.printf("  %s$ muster token create --role node\n", r.Node)
	for _, n := range r.Rejoin {
		s.printf("  %s$ muster cluster join --reset-control-state --token T HOST:PORT of %s\n", n, r.Node)
	}
	s.printf("If one is gone for good, remove it: muster cluster remove NODE --force\n")
}

func clusterForgetFounder(std stdio) *cli.Command {
	return &cli.Command{
		Name:  "forget-founder",
		Usage: "let this node wait no longer for another one that was to create the cluster and is lost for good",
		Flags: []cli.Flag{dryRunFlag()}, // a node without a cluster has no version
		Action: func(c *cli.Context) error {
			r := request{method: http.MethodDelete, path: "/api/v1/cluster/founder", dryRun: c.Bool("dry-run")}
			return sendAndPrint(c, std, r, func(a admin.FormerFounder) {
				if a.DryRun {
					std.printf("dry run, nothing was changed; this node waits for %s at %s\n", a.Founder, a.Address)
					return
				}
				std.printf("This node waits no longer for %s at %s. Its log and `muster cluster status` say what it does next.\n", a.Founder, a.Address)
			})
		},
	}
}
